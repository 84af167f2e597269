import { parseInvitation } from "./calendar.ts";
import { serve } from "./serve.ts";

serve(async (file: Blob) => parseInvitation(await file.text()));
