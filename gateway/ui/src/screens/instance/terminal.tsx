/** An interactive shell and the console, in xterm.js. */
import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
import "@xterm/xterm/css/xterm.css";
import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";

import { Card, Empty, Notice } from "../../components/basics";
import { apiUrl, messageOf, openSocket, post, request, segments } from "../../data/api";
import { instanceUrl, isActive } from "../../data/instances";
import type { Instance, Operation } from "../../data/types";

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

function Session({ start }: { start: Start }): JSX.Element {
  const element = useRef<HTMLDivElement>(null);
  const [attempt, setAttempt] = useState(0);
  const [ended, setEnded] = useState("");
  useEffect(() => {
    const host = element.current as HTMLDivElement;
    const terminal = new Terminal({ fontSize: 14, scrollback: 10000, theme: { background: "#0c1214" } });
    const fit = new FitAddon();
    terminal.loadAddon(fit);
    terminal.open(host);
    // Tab belongs to the shell, so Shift+Tab is the keyboard's way out of the terminal.
    terminal.attachCustomKeyEventHandler((event) => !(event.key === "Tab" && event.shiftKey));
    fit.fit();
    const observer = new ResizeObserver(() => fit.fit());
    observer.observe(host);
    setEnded("");
    const session = start(terminal).then(
      (operation) => attach(terminal, operation, () => setEnded("The session has ended.")),
      (error: unknown) => setEnded(messageOf(error)),
    );
    return () => {
      observer.disconnect();
      void session.then((detach) => {
        detach?.();
        terminal.dispose();
      });
    };
  }, [attempt]);
  return (
    <>
      {ended && (
        <Notice tone="warn">
          <span>{ended}</span>
          <button onClick={() => setAttempt(attempt + 1)}>Reconnect</button>
        </Notice>
      )}
      <div class="terminal-frame">
        <div key={attempt} ref={element} />
      </div>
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
    post(instanceUrl(instance, "/exec"), {
      command: LOGIN_SHELL,
      interactive: true,
      "wait-for-websocket": true,
      width: cols,
      height: rows,
      environment: { TERM: "xterm-256color" },
    });
  return <Session start={start} />;
}

async function consoleLog(instance: Instance): Promise<string> {
  return (await request(instanceUrl(instance, "/console"))).text();
}

function ConsoleLog({ instance }: { instance: Instance }): JSX.Element {
  const [log, setLog] = useState("");
  useEffect(() => void consoleLog(instance).catch(messageOf).then(setLog), []);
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
    terminal.write(await consoleLog(instance));
    return post(instanceUrl(instance, "/console"), { type: "console", width: terminal.cols, height: terminal.rows });
  };
  return isActive(instance) ? <Session start={start} /> : <ConsoleLog instance={instance} />;
}
