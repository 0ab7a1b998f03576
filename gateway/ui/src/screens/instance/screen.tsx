/** The screen of a virtual machine, drawn by spice-html5. */
import { SpiceMainConn } from "@spice-project/spice-html5";
import { SpiceConn } from "@spice-project/spice-html5/src/spiceconn.js";
import type { JSX, RefObject } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";

import { Empty, Notice } from "../../components/basics";
import { notify } from "../../components/feedback";
import { apiUrl, messageOf, openSocket, post, request, segments, socketUrl } from "../../data/api";
import { instanceUrl, isActive } from "../../data/instances";
import type { ConsoleInstanceRequest, Instance, Operation } from "../../data/types";
import { focusScreen, sendCtrlAltDelete } from "./keyboard";
import { PasteButton } from "./paste";

const ELEMENT_ID = "machine-screen";
const TICKET_BYTES = 128;

// The library drops the leading zeros of the encrypted ticket, so the server would refuse about one channel in 200.
const sendTicket = SpiceConn.prototype.send_ticket;
SpiceConn.prototype.send_ticket = function (ticket): void {
  sendTicket.call(this, [...new Array<number>(TICKET_BYTES - ticket.length).fill(0), ...ticket]);
};

// The library throws the errors of all channels but the main one, also if they were closed while connecting.
SpiceConn.prototype.report_error = function (error): void {
  (this.parent ?? this).onerror(error);
};

async function whyEnded(operation: Operation): Promise<string> {
  const response = await request(apiUrl(segments`/operations/${operation.id}/wait`, { timeout: "5" }));
  const answer = (await response.json()) as { metadata?: Operation };
  return answer.metadata?.err || "The session has ended.";
}

/** Connects the screen to an operation's streams, and returns the function that disconnects. */
function attach(operation: Operation, ended: (reason: string) => void): () => void {
  const secrets = operation.metadata?.fds as Record<string, string>;
  const url = (name: string): string =>
    apiUrl(segments`/operations/${operation.id}/websocket`, { secret: secrets[name] });
  const control = openSocket(url("control"));
  let viewer: SpiceMainConn | undefined;
  const stop = (): void => {
    viewer?.stop();
    viewer = undefined;
  };
  control.onopen = () => {
    const onerror = (): void => control.close();
    viewer = new SpiceMainConn({ uri: socketUrl(url("0")), password: "", screen_id: ELEMENT_ID, onerror });
  };
  control.onclose = () => {
    stop();
    void whyEnded(operation).catch(messageOf).then(ended);
  };
  return () => {
    stop();
    control.onclose = null;
    control.onopen = () => control.close();
    if (control.readyState === WebSocket.OPEN) {
      control.close();
    }
  };
}

function useFullScreen(element: RefObject<HTMLElement | null>): [isFull: boolean, toggle: () => void] {
  const [isFull, setFull] = useState(false);
  useEffect(() => {
    const update = (): void => setFull(document.fullscreenElement === element.current);
    document.addEventListener("fullscreenchange", update);
    return () => document.removeEventListener("fullscreenchange", update);
  }, [element]);
  // Where the browser can, it passes Escape and its own shortcuts to the guest in full screen.
  useEffect(() => {
    const { keyboard } = navigator as { keyboard?: { lock?: () => Promise<void>; unlock?: () => void } };
    if (isFull) {
      keyboard?.lock?.().catch(() => undefined);
      return () => keyboard?.unlock?.();
    }
  }, [isFull]);
  const toggle = (): void =>
    void (isFull ? document.exitFullscreen() : element.current?.requestFullscreen())?.then(
      () => focusScreen(element.current),
      (error: unknown) => notify(`The browser has refused the full screen: ${messageOf(error)}`, "bad"),
    );
  return [isFull, toggle];
}

/** The factor with which the screen fills its frame. A transform applies it, which keeps the mouse's positions. */
function useScale(screen: RefObject<HTMLElement | null>, fills: boolean): number {
  const [scale, setScale] = useState(1);
  useEffect(() => {
    const inner = screen.current;
    const frame = inner?.parentElement;
    if (!fills || !inner || !frame) {
      return;
    }
    const observer = new ResizeObserver(() => {
      const factor = Math.min(frame.clientWidth / inner.offsetWidth, frame.clientHeight / inner.offsetHeight);
      setScale(Number.isFinite(factor) ? factor : 1);
    });
    observer.observe(frame);
    observer.observe(inner);
    return () => observer.disconnect();
  }, [screen, fills]);
  return fills ? scale : 1;
}

/** The guest gets every key, also Tab. Returns a handler that calls `leave` when Ctrl+Alt was typed on its own. */
function useLeavingKeys(leave: () => void): (event: KeyboardEvent) => void {
  const armed = useRef(false);
  return (event) => {
    if (event.type === "keydown") {
      armed.current = event.ctrlKey && event.altKey && ["Control", "Alt"].includes(event.key);
    } else if (armed.current && !event.ctrlKey && !event.altKey) {
      armed.current = false; // the guest has seen both keys go up
      leave();
    }
  };
}

function Viewer({ instance }: { instance: Instance }): JSX.Element {
  const [attempt, setAttempt] = useState(0);
  const [ended, setEnded] = useState("");
  const toolbar = useRef<HTMLDivElement>(null);
  const viewer = useRef<HTMLDivElement>(null);
  const screen = useRef<HTMLDivElement>(null);
  const [isFull, toggleFull] = useFullScreen(viewer);
  const scale = useScale(screen, isFull);
  const onKey = useLeavingKeys(() => toolbar.current?.querySelector("button")?.focus());
  const url = instanceUrl(instance, "/console");
  // spice-html5 can stop only while its element is in the page, and only a layout effect ends that early.
  useLayoutEffect(() => {
    let left = false;
    let detach: (() => void) | undefined;
    setEnded("");
    // Reconnecting takes the screen over from another viewer.
    post<Operation, ConsoleInstanceRequest>(url, { type: "vga", force: attempt > 0 }).then(
      (operation) => {
        detach = attach(operation, setEnded);
        if (left) {
          detach();
        }
      },
      (error: unknown) => setEnded(messageOf(error)),
    );
    return () => {
      left = true;
      detach?.();
    };
  }, [attempt, url]);
  return (
    <div class="viewer" ref={viewer}>
      {ended ? (
        <Notice tone="warn">
          <span>{ended}</span>
          <button onClick={() => setAttempt(attempt + 1)}>Reconnect</button>
          {isFull && <button onClick={toggleFull}>Leave full screen</button>}
        </Notice>
      ) : (
        <div class="toolbar" ref={toolbar}>
          <button onClick={() => sendCtrlAltDelete(screen.current)}>Send Ctrl+Alt+Delete</button>
          <PasteButton screen={screen} />
          {document.fullscreenEnabled && (
            <button onClick={toggleFull}>{isFull ? "Leave full screen" : "Full screen"}</button>
          )}
          <span class="muted">Ctrl+Alt returns the keyboard to this page.</span>
        </div>
      )}
      <div class="screen-frame" onKeyDown={onKey} onKeyUp={onKey}>
        <div id={ELEMENT_ID} ref={screen} style={{ "--scale": scale }} />
      </div>
    </div>
  );
}

export function MachineScreen({ instance }: { instance: Instance }): JSX.Element {
  return isActive(instance) ? (
    <Viewer instance={instance} />
  ) : (
    <div class="card">
      <Empty title="The machine is not running">Start it to see its screen.</Empty>
    </div>
  );
}
