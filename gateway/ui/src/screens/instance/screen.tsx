/** The screen of a virtual machine, drawn by spice-html5. */
import { SpiceMainConn } from "@spice-project/spice-html5";
import { SpiceConn } from "@spice-project/spice-html5/src/spiceconn.js";
import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";

import { Empty, Notice } from "../../components/basics";
import { apiUrl, messageOf, openSocket, post, request, segments, socketUrl } from "../../data/api";
import { instanceUrl, isActive } from "../../data/instances";
import type { ConsoleInstanceRequest, Instance, Operation } from "../../data/types";

const ELEMENT_ID = "machine-screen";
const CTRL_ALT_DELETE = [17, 18, 46];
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

/** The host's own system would take this combination from the keyboard. */
function sendCtrlAltDelete(): void {
  const canvas = document.querySelector<HTMLElement>(`#${ELEMENT_ID} canvas`);
  const held = new Set<number>();
  const send = (type: string, keyCode: number): void => {
    held[type === "keydown" ? "add" : "delete"](keyCode);
    canvas?.dispatchEvent(new KeyboardEvent(type, { keyCode, ctrlKey: held.has(17), altKey: held.has(18) }));
  };
  CTRL_ALT_DELETE.forEach((code) => send("keydown", code));
  [...CTRL_ALT_DELETE].reverse().forEach((code) => send("keyup", code));
  canvas?.focus();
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
  const onKey = useLeavingKeys(() => toolbar.current?.querySelector("button")?.focus());
  const url = instanceUrl(instance, "/console");
  useEffect(() => {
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
    <>
      {ended ? (
        <Notice tone="warn">
          <span>{ended}</span>
          <button onClick={() => setAttempt(attempt + 1)}>Reconnect</button>
        </Notice>
      ) : (
        <div class="toolbar" ref={toolbar}>
          <button onClick={sendCtrlAltDelete}>Send Ctrl+Alt+Delete</button>
          <span class="muted">Ctrl+Alt returns the keyboard to this page.</span>
        </div>
      )}
      <div class="screen-frame" onKeyDown={onKey} onKeyUp={onKey}>
        <div id={ELEMENT_ID} />
      </div>
    </>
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
