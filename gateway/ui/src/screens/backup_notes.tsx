/** What the server's catalog says about a backup in a target. */
import type { JSX } from "preact";

import { CopyTags } from "../components/saved_states";
import { plural } from "../data/format";
import type { StoredBackup } from "../data/types";

const VERDICTS: Record<string, string> = { good: "Good", damaged: "Damaged", unchecked: "Not checked" };

const SUPERSEDED: Record<string, string> = {
  renamed: "before a rename or move",
  restored: "before its restore",
  replaced: "of an earlier one",
  deleted: "of a deleted one",
  recovered: "before a recovery",
  "other-cluster": "of another cluster",
};

export function BackupVerdict({ backup }: { backup: StoredBackup }): JSX.Element | null {
  const { verdict, verdict_reason: reason, verdict_failed: failed } = backup;
  const tone = verdict === "good" ? "good" : verdict === "damaged" ? "bad" : failed ? "warn" : "";
  return verdict ? (
    <>
      <span class={`status ${tone}`} title={reason}>
        {VERDICTS[verdict]}
      </span>
      {tone && reason && <div class="muted">{reason}</div>}
    </>
  ) : null;
}

export function BackupNotes({ backup }: { backup: StoredBackup }): JSX.Element {
  const faults = [
    backup.future && "Its time is in the future",
    backup.missing_volumes > 0 && `Incomplete: lacks ${plural(backup.missing_volumes, "volume")}`,
    backup.damaged_volumes && "Has a damaged volume",
    backup.rehearsal === "failed" && "Failed its rehearsal",
  ];
  return (
    <>
      {backup.scheduled ? "Scheduled" : "Manual"}{" "}
      {backup.newest && (
        <span class="tag" title="A restore by name takes this backup.">
          newest
        </span>
      )}{" "}
      {backup.superseded && (
        <span class="tag" title="The backup is superseded. By default, retention leaves it alone.">
          {SUPERSEDED[backup.superseded] ?? backup.superseded}
        </span>
      )}{" "}
      {backup.rehearsal === "passed" && <span class="tag">rehearsed</span>} <CopyTags copy={backup} />
      {faults.map((fault) => fault && <div class="status warn wraps">{fault}</div>)}
      {backup.hold_reason && <div class="muted">{backup.hold_reason}</div>}
    </>
  );
}
