/** Buttons that run a write, and the messages that report its result. */
import type { ComponentChildren, JSX } from "preact";
import { useState } from "preact/hooks";

import { messageOf, serverWarnings } from "../data/api";
import { localWrites } from "../data/resource";
import { route } from "../data/route";
import { Store, useStore } from "../data/store";
import { actionsAfter, choicesAfter } from "./refusal";
import { useWritable } from "./writable";

const SUCCESS_SHOWN_MS = 4000;

interface Toast {
  text: string;
  tone: "good" | "warn" | "bad";
}

const toasts = new Store<Toast[]>([]);

function dismiss(toast: Toast): void {
  toasts.set(toasts.value.filter((other) => other !== toast));
}

/** A warning stays until it is dismissed. An error also ends when the user opens another screen. */
export function notify(text: string, tone: Toast["tone"] = "good"): void {
  const toast = { text, tone };
  toasts.set([...toasts.value, toast]);
  if (tone === "good") {
    setTimeout(() => dismiss(toast), SUCCESS_SHOWN_MS);
  }
}

export function Toasts(): JSX.Element {
  return (
    <div class="toasts" aria-live="polite">
      {useStore(toasts).map((toast) => (
        <div class={`notice ${toast.tone}`}>
          <span>{toast.text}</span>
          <button class="plain" aria-label="Dismiss" onClick={() => dismiss(toast)}>
            ×
          </button>
        </div>
      ))}
    </div>
  );
}

/** Errors concern the screen on which they occurred. */
route.subscribe(() => toasts.set(toasts.value.filter(({ tone }) => tone !== "bad")));

serverWarnings.subscribe((texts) => {
  texts.filter((text) => !toasts.value.some((toast) => toast.text === text)).forEach((text) => notify(text, "warn"));
});

export function wroteSomething(): void {
  localWrites.set(localWrites.value + 1);
}

/** The last button whose refusal has remedies. A dialog offers them. */
export const refusedButton = new Store<{ failure: unknown; run: () => Promise<unknown> } | undefined>(undefined);

function report(failure: unknown, run: () => Promise<unknown>): void {
  if (choicesAfter(failure).length > 0 || actionsAfter(failure).length > 0) {
    refusedButton.set({ failure, run });
  } else {
    notify(messageOf(failure), "bad");
  }
}

interface ActionProps {
  run: () => Promise<unknown>;
  disabled?: boolean;
  primary?: boolean;
  children: ComponentChildren;
}

/** A button that is busy while `run` runs, and reports its error. */
export function Action({ run, disabled, primary, children }: ActionProps): JSX.Element | null {
  const [busy, setBusy] = useState(false);
  if (!useWritable()) {
    return null;
  }
  const start = async (): Promise<void> => {
    setBusy(true);
    await run().catch((error: unknown) => report(error, run));
    setBusy(false);
    wroteSomething();
  };
  return (
    <button
      type="button"
      class={primary ? "primary" : ""}
      disabled={disabled || busy}
      aria-busy={busy}
      onClick={() => void start()}
    >
      {children}
    </button>
  );
}

/** A button that opens the file chooser and then runs `upload`. */
export function UploadButton({
  label,
  upload,
}: {
  label: string;
  upload: (files: File[]) => Promise<unknown>;
}): JSX.Element {
  const choose = (): Promise<unknown> =>
    new Promise((resolve, reject) => {
      const input = document.createElement("input");
      input.type = "file";
      input.oncancel = resolve;
      input.onchange = () => void upload([...(input.files ?? [])]).then(resolve, reject);
      input.click();
    });
  return <Action run={choose}>{label}</Action>;
}
