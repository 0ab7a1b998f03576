/** A running operation: how far it is, and the button that cancels it. */
import type { JSX } from "preact";

import { apiUrl, change, segments } from "../data/api";
import { type TrackedOperation, isRunning } from "../data/events";
import { operates } from "../data/roles";
import type { Operation } from "../data/types";
import { Action } from "./feedback";

export function Progress({ operation }: { operation: Operation }): JSX.Element {
  const text = String(Object.entries(operation.metadata ?? {}).find(([key]) => key.endsWith("_progress"))?.[1] ?? "");
  const percent = /(\d+)%/.exec(text)?.[1];
  return (
    <span class="meter">
      {percent ? <progress max={100} value={percent} /> : <progress />}
      {text}
    </span>
  );
}

export function CancelButton({ operation, label }: { operation: TrackedOperation; label: string }): JSX.Element | null {
  return isRunning(operation) && operation.may_cancel && operates(operation.project) ? (
    <Action run={() => change("DELETE", apiUrl(segments`/operations/${operation.id}`))}>{label}</Action>
  ) : null;
}
