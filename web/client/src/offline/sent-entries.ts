/**
 * Records the entries that the service worker has sent for closed pages, because the next page still finds them in the
 * outbox. The server recognises a retry only until its response has been received.
 */
const CACHE = "sent";

function place(id: string): string {
  return `/sent/${id}`;
}

export async function noteSent(id: string): Promise<void> {
  await (await caches.open(CACHE)).put(place(id), new Response());
}

/** True if the entry was sent. Removes the record, which has no other reader. */
export async function takeSentNote(id: string): Promise<boolean> {
  // Caches and service workers exist only in secure contexts.
  if (!("caches" in globalThis)) return false;
  return (await caches.open(CACHE)).delete(place(id));
}
