import { vi } from "vitest";
import { replaceTimers } from "../../lib/timers.js";

/** Like `vi.useFakeTimers`, but also affects the library, which ignores the global timers. */
export function useFakeTimers(options?: Parameters<typeof vi.useFakeTimers>[0]): void {
  vi.useFakeTimers(options);
  replaceTimers({ setTimeout, clearTimeout, setImmediate, queueMicrotask, performance });
}

export function useRealTimers(): void {
  vi.useRealTimers();
  replaceTimers({});
}
