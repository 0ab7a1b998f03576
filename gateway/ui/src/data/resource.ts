/** Loads an API object for a component, and reloads it when events say that it may have changed. */
import { useEffect, useState } from "preact/hooks";

import { get, messageOf } from "./api";
import { lastEvent, streamEpoch } from "./events";
import { outage } from "./session";
import { Store } from "./store";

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
  const [state, setState] = useState<Resource<T> & { url: string }>({ url, error: "" });
  useEffect(() => {
    let latest = 0;
    let timer = 0;
    const load = (): void => {
      const attempt = ++latest;
      timer = 0;
      get<T>(url).then(
        (value) => attempt === latest && setState({ url, value, error: "" }),
        (error: unknown) =>
          attempt === latest &&
          setState((old) => ({ url, value: old.url === url ? old.value : undefined, error: messageOf(error) })),
      );
    };
    const schedule = (): void => {
      timer ||= setTimeout(load, RELOAD_DELAY_MS);
    };
    if (!url) {
      return;
    }
    load();
    const poll = pollMs && setInterval(() => document.hidden || schedule(), pollMs);
    const subscriptions = [
      lastEvent.subscribe((entry) => actions?.test(entry?.event?.action ?? "") && schedule()),
      outage.subscribe((reason) => reason || schedule()),
      streamEpoch.subscribe((epoch) => epoch > 1 && schedule()),
      localWrites.subscribe(schedule),
    ];
    return () => {
      latest++;
      clearTimeout(timer);
      clearInterval(poll);
      subscriptions.forEach((unsubscribe) => unsubscribe());
    };
  }, [url, pollMs]);
  return state.url === url ? state : { error: "" };
}
