import type { UnpackRequest } from "./messages.ts";
import { serve } from "./serve.ts";
import { unpack } from "./unpack.ts";

serve(async ({ format, content }: UnpackRequest) => unpack(format, new Uint8Array(await content.arrayBuffer())));
