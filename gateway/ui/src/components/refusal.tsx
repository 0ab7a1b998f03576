/** What a dialog offers after the server has refused its request: choices for another attempt, and other actions. */
import { type ComponentType, type JSX, createContext } from "preact";
import { useContext, useEffect } from "preact/hooks";

import { type Amendment, ApiError, canAmend } from "../data/api";
import { route } from "../data/route";
import type { AdvisedAction } from "../data/types";

/** The label and the cost of each option. The others have no row, because their dialogs ask for them. */
const OPTIONS: Record<string, [string, string]> = {
  kill: ["Kill the instance", "It loses the data that it has not written yet."],
  discard_state: ["Boot instead", "Its saved memory is discarded, as in a power failure."],
  restart_to_move: ["Move it with a restart", "It is stopped for the last part of the move."],
  without_state: ["Restore without the saved memory", "The machine boots, as after a power failure."],
  disk_only: ["Restore only the data", "The present configuration and devices stay."],
  root_only: ["Only the root disk", "The attached volumes are left out, so their data may not fit the root disk's."],
  without_snapshots: ["Leave out the snapshots", "The copy gets only the present data."],
  discard_data: ["Delete that data", "The data under the image's VOLUME paths is lost."],
  replace_port: ["Replace the port's targets", "The instances that it leads to now get no more connections."],
  forget_keys: ["Forget the keys", "Backups that were encrypted with them can never be read again."],
  in_place: ["Replace the original", "All changes since the backup are lost."],
  keep_volumes: ["Keep the volumes", "They are attached with their present data instead of that of the backup."],
  allow_stop: ["Leave those instances stopped", "They do not run until the member returns to service."],
  ignore_ceph: ["Ignore Ceph", "If this host is then switched off, instances on Ceph may hang."],
  host_is_off: [
    "The host is switched off",
    "covey cannot check that. If the host is only cut off, its instances may run twice.",
  ],
};

export interface Choice extends Amendment {
  label: string;
  cost: string;
  accepted: boolean;
}

/** The choices that were accepted before stay, because the next attempt needs them too. */
export function choicesAfter(failure: unknown, before: Choice[] = []): Choice[] {
  const choices = before.filter(({ accepted }) => accepted);
  const { refusal, sent } = failure instanceof ApiError ? failure : {};
  for (const { options = [] } of refusal?.remedies ?? []) {
    const rows = options.map(({ name }) => OPTIONS[name]).filter((row) => row !== undefined);
    const label = rows.map(([text]) => text).join(". ");
    const isUsable = sent && rows.length > 0 && rows.length === options.length && canAmend(sent, options);
    if (isUsable && !choices.some((one) => one.label === label)) {
      choices.push({ sent, options, label, cost: rows.map(([, cost]) => cost).join(" "), accepted: false });
    }
  }
  return choices;
}

export function actionsAfter(failure: unknown): AdvisedAction[] {
  const remedies = failure instanceof ApiError ? failure.refusal?.remedies : undefined;
  return remedies?.flatMap(({ action }) => action ?? []) ?? [];
}

export function Choices(props: { choices: Choice[]; onChange: (choices: Choice[]) => void }): JSX.Element {
  const { choices, onChange } = props;
  const toggle = (choice: Choice, event: Event): void => {
    event.stopPropagation(); // the form takes other input for a new request, and forgets the refusal
    onChange(choices.map((one) => (one === choice ? { ...one, accepted: !one.accepted } : one)));
  };
  return (
    <>
      {choices.map((choice) => (
        <div key={choice.label} class="field">
          <label class="confirmation">
            <input type="checkbox" checked={choice.accepted} onInput={(event) => toggle(choice, event)} />
            {choice.label}
          </label>
          <small>{choice.cost}</small>
        </div>
      ))}
    </>
  );
}

/** The buttons of actions belong to the screens, which import the dialogs. */
export const ActionButtons = createContext<ComponentType<{ actions: AdvisedAction[]; advice: string }>>(() => null);

/** `leave` closes the dialog, which would hide the screen that a link opens. */
export function RefusalActions({ failure, leave }: { failure: unknown; leave: () => void }): JSX.Element | null {
  const Buttons = useContext(ActionButtons);
  const actions = actionsAfter(failure);
  const isShown = actions.length > 0;
  useEffect(() => (isShown ? route.subscribe(leave) : undefined), [isShown, leave]);
  return failure instanceof ApiError && isShown ? (
    <div class="actions">
      <Buttons actions={actions} advice={failure.message} />
    </div>
  ) : null;
}
