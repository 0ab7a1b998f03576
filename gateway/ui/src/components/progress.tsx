/** A running operation: how far it is, and the button that cancels it. */
import type { JSX } from "preact";
import { useRef } from "preact/hooks";

import { apiUrl, change, segments } from "../data/api";
import { type TrackedOperation, isRunning } from "../data/events";
import { operates } from "../data/roles";
import type { Operation } from "../data/types";
import { Action } from "./feedback";

const LABELS: Record<string, string> = {
  create_backup_progress: "Packing",
  read_backup_progress: "Reading",
  upload_backup_progress: "Uploading",
  download_backup_progress: "Downloading",
  restore_backup_progress: "Restoring",
  verify_backup_progress: "Verifying",
  prune_backup_progress: "Pruning",
};

/** An operation with several steps keeps the progress of each, so the one that changed last is the current one. */
function useProgressText({ metadata }: Operation): string {
  const { current: seen } = useRef({ values: new Map<string, unknown>(), key: "" });
  for (const [key, value] of Object.entries(metadata ?? {})) {
    if (key.endsWith("_progress") && seen.values.get(key) !== value) {
      seen.values.set(key, value);
      seen.key = key;
    }
  }
  const text = String(metadata?.[seen.key] ?? "");
  const label = [LABELS[seen.key], metadata?.progress_subject].filter(Boolean).join(" ");
  return text && seen.key in LABELS ? `${label}: ${text}` : text;
}

export function Progress({ operation }: { operation: Operation }): JSX.Element {
  const text = useProgressText(operation);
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
