/** An interactive shell and the console, in xterm.js. A shell keeps running while the user is on other screens. */
import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
import "@xterm/xterm/css/xterm.css";
import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";

import { Card, Empty, Notice } from "../../components/basics";
import { apiUrl, messageOf, openSocket, post, request, segments } from "../../data/api";
import { instanceKey, instanceUrl, isActive } from "../../data/instances";
import { link } from "../../data/route";
import { Store, useLatest, useStore } from "../../data/store";
import type { ConsoleInstanceRequest, ExecInstanceRequest, Instance, Operation } from "../../data/types";
import { guardPage } from "../../data/unsaved";

const LOGIN_SHELL = ["sh", "-c", "if command -v bash >/dev/null; then exec bash -l; else exec sh -l; fi"];

/** Starts the session's operation. It may first write earlier output to the terminal. */
type Start = (terminal: Terminal) => Promise<Operation>;

/** Connects the terminal to an operation's streams, and returns the function that disconnects. */
function attach(terminal: Terminal, operation: Operation, ended: () => void): () => void {
  const secrets = operation.metadata?.fds as Record<string, string>;
  const stream = (name: string): WebSocket =>
    openSocket(apiUrl(segments`/operations/${operation.id}/websocket`, { secret: secrets[name] }));
  const data = stream("0");
  const control = stream("control");
  const encoder = new TextEncoder();
  data.onopen = () => terminal.focus();
  data.onclose = ended;
  // An empty text message marks the end of the output.
  data.onmessage = (message: MessageEvent<ArrayBuffer | string>) =>
    typeof message.data === "string" ? data.close() : terminal.write(new Uint8Array(message.data));
  terminal.onData((text) => data.readyState === WebSocket.OPEN && data.send(encoder.encode(text)));
  terminal.onResize(
    ({ cols, rows }) =>
      control.readyState === WebSocket.OPEN &&
      control.send(JSON.stringify({ command: "window-resize", args: { width: `${cols}`, height: `${rows}` } })),
  );
  return () => {
    data.onclose = null;
    for (const socket of [data, control]) {
      socket.onopen = () => socket.close();
      if (socket.readyState === WebSocket.OPEN) {
        socket.close();
      }
    }
  };
}

interface Session {
  host: HTMLDivElement;
  terminal: Terminal;
  /** Why the session has ended; empty while it runs. */
  ended: Store<string>;
  close: () => void;
}

/** By instance. Only one client can use a console, so a console's session ends with its tab. */
const shells = new Store(new Map<string, Session>());

function runningShells(): string[] {
  return [...shells.value].filter(([, { ended }]) => !ended.value).map(([key]) => key);
}

guardPage(() => runningShells().length > 0);

function openSession(parent: HTMLElement, start: Start): Session {
  const host = parent.appendChild(document.createElement("div"));
  const terminal = new Terminal({ fontSize: 14, scrollback: 10000, theme: { background: "#0c1214" } });
  const fit = new FitAddon();
  const ended = new Store("");
  terminal.loadAddon(fit);
  terminal.open(host);
  // Tab belongs to the shell, so Shift+Tab is the keyboard's way out of the terminal.
  terminal.attachCustomKeyEventHandler((event) => !(event.key === "Tab" && event.shiftKey));
  fit.fit();
  const observer = new ResizeObserver(() => host.isConnected && fit.fit());
  observer.observe(host);
  const attached = start(terminal).then(
    (operation) => attach(terminal, operation, () => ended.set("The session has ended.")),
    (error: unknown) => ended.set(messageOf(error)),
  );
  const close = (): void => {
    observer.disconnect();
    host.remove();
    void attached.then((detach) => {
      detach?.();
      terminal.dispose();
    });
  };
  return { host, terminal, ended, close };
}

function keepShell(key: string, session?: Session): void {
  const all = new Map(shells.value);
  all.get(key)?.close();
  all.delete(key);
  shells.set(session ? all.set(key, session) : all);
  session?.ended.subscribe(() => shells.set(shells.value));
}

/** With `keep`, the session outlives the component under that key, so its last output can be read later too. */
function SessionView({ start, keep }: { start: Start; keep?: string }): JSX.Element {
  const frame = useRef<HTMLDivElement>(null);
  const [attempt, setAttempt] = useState(0);
  const [ended, setEnded] = useState("");
  const startLatest = useLatest(start);
  useEffect(() => {
    const parent = frame.current as HTMLDivElement;
    const kept = keep && attempt === 0 ? shells.value.get(keep) : undefined;
    const session = kept ?? openSession(parent, startLatest);
    if (kept) {
      parent.append(kept.host);
      kept.terminal.focus();
    } else if (keep) {
      keepShell(keep, session);
    }
    setEnded(session.ended.value);
    const unsubscribe = session.ended.subscribe(setEnded);
    return () => {
      unsubscribe();
      session.host.remove();
      if (!keep) {
        session.close();
      } else if (session.ended.value) {
        keepShell(keep);
      }
    };
  }, [attempt, keep, startLatest]);
  return (
    <>
      {ended && (
        <Notice tone="warn">
          <span>{ended}</span>
          <button onClick={() => setAttempt(attempt + 1)}>Reconnect</button>
        </Notice>
      )}
      <div class="terminal-frame" ref={frame} />
    </>
  );
}

/** Links to the shells that are running. */
export function OpenShells(): JSX.Element {
  useStore(shells);
  return (
    <>
      {runningShells().map((key) => (
        <a key={key} class="tag" href={link("instances", ...key.split("/"), "terminal")}>
          Shell in {key.split("/")[1]}
        </a>
      ))}
    </>
  );
}

export function Shell({ instance }: { instance: Instance }): JSX.Element {
  if (!isActive(instance)) {
    return (
      <div class="card">
        <Empty title="The instance is not running">Start it to open a shell.</Empty>
      </div>
    );
  }
  const start: Start = ({ cols, rows }) =>
    post<Operation, ExecInstanceRequest>(instanceUrl(instance, "/exec"), {
      command: LOGIN_SHELL,
      interactive: true,
      "wait-for-websocket": true,
      width: cols,
      height: rows,
      environment: { TERM: "xterm-256color" },
    });
  return <SessionView start={start} keep={instanceKey(instance)} />;
}

async function consoleLog(url: string): Promise<string> {
  return (await request(url)).text();
}

function ConsoleLog({ instance }: { instance: Instance }): JSX.Element {
  const [log, setLog] = useState("");
  const url = instanceUrl(instance, "/console");
  useEffect(() => void consoleLog(url).catch(messageOf).then(setLog), [url]);
  return (
    <Card title="Console log">
      {log ? (
        <pre>{log}</pre>
      ) : (
        <Empty title="The console log is empty">Start the instance to attach to its console.</Empty>
      )}
    </Card>
  );
}

export function Console({ instance }: { instance: Instance }): JSX.Element {
  const start: Start = async (terminal) => {
    terminal.write(await consoleLog(instanceUrl(instance, "/console")));
    return post<Operation, ConsoleInstanceRequest>(instanceUrl(instance, "/console"), {
      type: "console",
      width: terminal.cols,
      height: terminal.rows,
    });
  };
  return isActive(instance) ? <SessionView start={start} /> : <ConsoleLog instance={instance} />;
}
