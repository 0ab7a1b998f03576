/** The server's advice, and the confirmation that steps about a lost host need. */
import type { JSX } from "preact";

import { manualUrl } from "../data/manual";

/** Advice names its commands in quotation marks. */
export function Advice({ text = "" }: { text?: string }): JSX.Element {
  const parts = text.split('"');
  return (
    <span class="advice">{parts.map((part, index) => (index % 2 === 1 ? <code key={index}>{part}</code> : part))}</span>
  );
}

export function ManualLink({ to }: { to?: string }): JSX.Element | null {
  return to ? (
    <a class="manual" href={manualUrl(to)} target="_blank" rel="noopener">
      Read more in the manual
    </a>
  ) : null;
}

/** The form cannot be submitted without it. It stands for the commands' flag --host-is-off. */
export function HostIsOff({ member }: { member: string }): JSX.Element {
  return (
    <div class="field">
      <label class="confirmation">
        <input type="checkbox" required />
        The host {member} is switched off
      </label>
      <small>covey cannot check that. If the host is only cut off, its instances may run twice.</small>
    </div>
  );
}
