/** Shared values that re-render the components that use them. */
import { useCallback, useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";

export class Store<T> {
  private readonly listeners = new Set<(value: T) => void>();

  constructor(public value: T) {}

  set(value: T): void {
    this.value = value;
    this.listeners.forEach((listener) => listener(value));
  }

  /** Returns the function that unsubscribes. */
  subscribe(listener: (value: T) => void): () => void {
    this.listeners.add(listener);
    return () => this.listeners.delete(listener);
  }
}

export function useStore<T>(store: Store<T>): T {
  const [, setVersion] = useState(0);
  useLayoutEffect(() => store.subscribe(() => setVersion((version) => version + 1)), [store]);
  return store.value;
}

/** Runs `work` now and then again `pauseMs` after each run, while the page is visible. Returns the stop function. */
export function repeat(work: () => Promise<void>, pauseMs: number): () => void {
  let timer = 0;
  let stopped = false;
  const run = async (first: boolean): Promise<void> => {
    if (first || !document.hidden) {
      await work();
    }
    if (!stopped) {
      timer = setTimeout(() => void run(false), pauseMs);
    }
  };
  void run(true);
  return () => {
    stopped = true;
    clearTimeout(timer);
  };
}

/** Returns a function that never changes, and calls the `work` of the last render. Effects can depend on it. */
export function useLatest<Arguments extends unknown[], Result>(work: (...values: Arguments) => Result): typeof work {
  const latest = useRef(work);
  latest.current = work;
  return useCallback((...values) => latest.current(...values), []);
}

/** Repeats `work` while the component exists. A new `subject` starts it again at once. */
export function useRepeat(work: () => Promise<void>, pauseMs: number, subject = ""): void {
  const latest = useLatest(work);
  useEffect(() => repeat(latest, pauseMs), [latest, pauseMs, subject]);
}
