import { useEffect, useState } from "preact/hooks";

/** Result of `load`, which runs again when `key` changes: undefined while it loads, and null if it fails. */
export function useLoaded<T>(key: unknown, load: () => Promise<T | null>): T | null | undefined {
  const [result, setResult] = useState<{ key: unknown; value: T | null } | null>(null);
  useEffect(() => {
    let isWanted = true;
    void load()
      .catch(() => null)
      .then((value) => isWanted && setResult({ key, value }));
    return () => {
      isWanted = false;
    };
  }, [key]);
  return result && result.key === key ? result.value : undefined;
}
