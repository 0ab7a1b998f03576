/** The event stream. After a lost connection it resumes at the last event's number, or reports a gap. */
import { OPERATION_SUCCESS, apiUrl, get, openSocket } from "./api";
import { Store } from "./store";
import type { Event, Lifecycle, Operation } from "./types";

const RECONNECT_MS = 1000;
const REFUSALS_MAX = 2;
export const TIMELINE_MAX = 2000;
export const FINISHED_OPERATIONS_MAX = 200;

/** The parameter `numbered` adds the number. */
type Message = Event & { number: string };

export interface TimelineEntry {
  number: string;
  timestamp: string;
  location: string;
  project: string;
  /** Absent for the marker of a gap. */
  event?: Lifecycle;
}

export type TrackedOperation = Operation & { project: string };

/** Newest first. */
export const timeline = new Store<TimelineEntry[]>([]);
export const operations = new Store<TrackedOperation[]>([]);
export const lastEvent = new Store<TimelineEntry | undefined>(undefined);
/** Increases whenever everything must be loaded: the stream starts without its history, or one change was too large. */
export const streamEpoch = new Store(0);

export function isRunning(operation: Operation): boolean {
  return operation.status_code < OPERATION_SUCCESS;
}

function listOperation(operation: TrackedOperation): void {
  if (operation.class === "token") {
    return;
  }
  const all = [operation, ...operations.value.filter((other) => other.id !== operation.id)];
  let finished = 0;
  operations.set(all.filter((one) => isRunning(one) || ++finished <= FINISHED_OPERATIONS_MAX));
}

async function loadOperations(): Promise<void> {
  operations.set(operations.value.filter((operation) => !isRunning(operation)));
  const byStatus = await get<Record<string, Operation[]>>(
    apiUrl("/operations", { recursion: 1, "all-projects": "true" }),
  );
  for (const operation of Object.values(byStatus).flat()) {
    if (!operations.value.some((known) => known.id === operation.id)) {
      listOperation({ ...operation, project: "" });
    }
  }
}

function addToTimeline(message: Message, event?: Lifecycle): TimelineEntry {
  const { number, location = "", project = "" } = message;
  const entry = { number, location, project, event, timestamp: event ? message.timestamp : new Date().toISOString() };
  timeline.set([entry, ...timeline.value.slice(0, TIMELINE_MAX - 1)]);
  return entry;
}

/** An event from before the page was opened changes no state. The list of running operations is loaded instead. */
function addEarlier(message: Message): void {
  if (message.type === "lifecycle") {
    addToTimeline(message, message.metadata as Lifecycle);
  } else if (!isRunning(message.metadata as Operation)) {
    listOperation({ ...(message.metadata as Operation), project: message.project ?? "" });
  }
}

/** Returns the stop function. */
export function followEvents(): () => void {
  let position = "";
  let socket: WebSocket;
  let timer = 0;
  let refusals = 0;

  const connect = (resume: boolean): void => {
    let established = false;
    /** The first stream of a page begins with earlier events, up to this number. */
    let earlierUntil: bigint | undefined;
    const isFirst = position === "";
    socket = openSocket(
      apiUrl("/events", {
        type: "lifecycle,operation",
        "all-projects": "true",
        numbered: "true",
        from: resume ? position : "",
        recent: position ? "" : TIMELINE_MAX,
      }),
    );
    socket.onmessage = ({ data }: MessageEvent<string>) => {
      const message = JSON.parse(data) as Message;
      if (message.type && earlierUntil !== undefined && BigInt(message.number) <= earlierUntil) {
        addEarlier(message);
        return;
      }
      if (isFirst && !message.type) {
        earlierUntil = BigInt(message.number);
      }
      if (message.type === "lifecycle") {
        lastEvent.set(addToTimeline(message, message.metadata as Lifecycle));
        if ((message.metadata as Lifecycle).action === "lists-changed") {
          streamEpoch.set(streamEpoch.value + 1);
        }
      } else if (message.type === "operation") {
        listOperation({ ...(message.metadata as Operation), project: message.project ?? "" });
      } else if (!resume) {
        if (position && position !== message.number) {
          addToTimeline(message);
        }
        streamEpoch.set(streamEpoch.value + 1);
        loadOperations().catch(() => undefined); // the outage banner explains the failure
      }
      if (message.type || !resume) {
        position = message.number;
      }
      established = true;
    };
    socket.onclose = () => {
      timer = setTimeout(() => void reconnect(established), RECONNECT_MS);
    };
  };

  // A browser cannot see why a WebSocket was refused. If that happens repeatedly while other requests succeed, the
  // server no longer has the events after `position`.
  const reconnect = async (wasEstablished: boolean): Promise<void> => {
    const refused =
      !wasEstablished &&
      (await get(apiUrl("/projects")).then(
        () => true,
        () => false,
      ));
    refusals = refused ? refusals + 1 : 0;
    if (timer) {
      connect(position !== "" && refusals < REFUSALS_MAX);
    }
  };

  connect(false);
  return () => {
    socket.onclose = null;
    clearTimeout(timer);
    timer = 0;
    socket.close();
  };
}
