/** Loads an API object for a component, and reloads it when events say that it may have changed. */
import { useEffect, useState } from "preact/hooks";

import { get, messageOf } from "./api";
import { lastEvent, streamEpoch } from "./events";
import { outage } from "./session";
import { Store, useLatest } from "./store";

const RELOAD_DELAY_MS = 150;

export interface Resource<T> {
  /** Undefined until the first response. A later failure keeps the last value. */
  value?: T;
  error: string;
}

/** Increases after each write from this page, because some writes cause no event that the user may see. */
export const localWrites = new Store(0);

/** `actions` matches the lifecycle actions that trigger a reload. An empty `url` loads nothing.
 * `pollMs` is for objects that change without an event. */
export function useResource<T>(url: string, actions?: RegExp, pollMs = 0): Resource<T> {
  return useLoaded(url, () => get<T>(url), actions, pollMs);
}

/** Like `useResource`, for a value that needs several requests. `id` names that value. */
export function useLoaded<T>(id: string, read: () => Promise<T>, actions?: RegExp, pollMs = 0): Resource<T> {
  const [state, setState] = useState<Resource<T> & { id: string }>({ id, error: "" });
  const readLatest = useLatest(read);
  const concerns = useLatest((action: string) => actions?.test(action));
  useEffect(() => {
    let started = 0;
    let shown = 0;
    let timer = 0;
    // A slow response counts unless a newer one has arrived. Otherwise reloads could keep an old value forever.
    const settle = (attempt: number, next: Parameters<typeof setState>[0]): void => {
      if (attempt > shown) {
        shown = attempt;
        setState(next);
      }
    };
    const load = (): void => {
      const attempt = ++started;
      timer = 0;
      readLatest().then(
        (value) => settle(attempt, { id, value, error: "" }),
        (error: unknown) =>
          settle(attempt, (old) => ({ id, value: old.id === id ? old.value : undefined, error: messageOf(error) })),
      );
    };
    const schedule = (): void => {
      timer ||= setTimeout(load, RELOAD_DELAY_MS);
    };
    if (!id) {
      return;
    }
    load();
    const poll = pollMs && setInterval(() => document.hidden || started > shown || schedule(), pollMs);
    const subscriptions = [
      lastEvent.subscribe((entry) => concerns(entry?.event?.action ?? "") && schedule()),
      outage.subscribe((reason) => reason || schedule()),
      streamEpoch.subscribe((epoch) => epoch > 1 && schedule()),
      localWrites.subscribe(schedule),
    ];
    return () => {
      shown = Infinity;
      clearTimeout(timer);
      clearInterval(poll);
      subscriptions.forEach((unsubscribe) => unsubscribe());
    };
  }, [id, pollMs, readLatest, concerns]);
  return state.id === id ? state : { error: "" };
}
