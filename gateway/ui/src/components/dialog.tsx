/** Modal dialogs. The native element traps the focus and closes on Escape. */
import type { ComponentChildren, JSX } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";

import { change, messageOf } from "../data/api";
import { Store, useStore } from "../data/store";
import { Notice } from "./basics";
import { notify, wroteSomething } from "./feedback";
import { useWritable } from "./writable";

const current = new Store<JSX.Element | undefined>(undefined);
let opened = 0;

export function openDialog(content: JSX.Element): void {
  current.set(<div key={++opened}>{content}</div>);
}

export function DialogHost(): JSX.Element | null {
  return useStore(current) ?? null;
}

interface DialogProps {
  title: string;
  /** Without `submit`, the dialog only has a Close button. */
  submit?: () => Promise<unknown>;
  button?: string;
  danger?: boolean;
  wide?: boolean;
  /** The equivalent command line. */
  command?: string;
  children: ComponentChildren;
}

export function Dialog({ title, submit, button = "Save", danger, wide, command, children }: DialogProps): JSX.Element {
  const element = useRef<HTMLDialogElement>(null);
  const [busy, setBusy] = useState(false);
  const [error, setError] = useState("");
  useLayoutEffect(() => element.current?.showModal(), []);
  const send = async (event: Event): Promise<void> => {
    event.preventDefault();
    setBusy(true);
    try {
      await submit?.();
      element.current?.close();
    } catch (failure) {
      // A dialog can be closed while its operation continues.
      if (element.current?.open) {
        setError(messageOf(failure));
      } else {
        notify(messageOf(failure), "bad");
      }
    }
    setBusy(false);
    wroteSomething();
  };
  const own = useRef(opened);
  return (
    <dialog
      ref={element}
      class={wide ? "wide" : ""}
      aria-label={title}
      onClose={() => own.current === opened && current.set(undefined)}
    >
      <form onSubmit={(event) => void send(event)}>
        <h2>{title}</h2>
        <div class="dialog-body">{children}</div>
        {error && <Notice>{error}</Notice>}
        {command && <code class="command">{command}</code>}
        <div class="actions">
          <button type="button" onClick={() => element.current?.close()}>
            {submit && !busy ? "Cancel" : "Close"}
          </button>
          {submit && (
            <button class={danger ? "danger" : "primary"} disabled={busy} aria-busy={busy}>
              {button}
            </button>
          )}
        </div>
      </form>
    </dialog>
  );
}

export interface FieldSpec {
  label: string;
  hint?: string;
  initial?: string;
  required?: boolean;
  multiline?: boolean;
  /** Pairs of value and label, or values that are their own labels. */
  choices?: (string | [string, string])[];
}

export function Field(props: FieldSpec & { value: string; onChange: (value: string) => void }): JSX.Element {
  const { label, hint, required, multiline, choices, value, onChange } = props;
  const control = {
    value,
    required,
    "aria-label": label,
    onInput: (event: { currentTarget: { value: string } }) => onChange(event.currentTarget.value),
  };
  const options = choices?.map((choice) => (typeof choice === "string" ? [choice, choice] : choice));
  return (
    <label class="field">
      <span>{label}</span>
      {options && (
        <select {...control}>
          {options.map(([id, text]) => (
            <option key={id} value={id}>
              {text}
            </option>
          ))}
        </select>
      )}
      {!options && (multiline ? <textarea {...control} rows={5} spellcheck={false} /> : <input {...control} />)}
      {hint && <small>{hint}</small>}
    </label>
  );
}

interface Question<K extends string> extends Pick<DialogProps, "title" | "button" | "danger"> {
  text?: string;
  fields?: Record<K, FieldSpec>;
  command?: (values: Record<K, string>) => string;
  submit: (values: Record<K, string>) => Promise<unknown>;
}

function QuestionDialog<K extends string>({ text, fields, command, submit, ...rest }: Question<K>): JSX.Element {
  const specs = Object.entries<FieldSpec>(fields ?? {}) as [K, FieldSpec][];
  const [values, setValues] = useState(
    () =>
      Object.fromEntries(
        specs.map(([name, spec]) => [name, spec.initial ?? [spec.choices?.[0] ?? ""].flat()[0]]),
      ) as Record<K, string>,
  );
  return (
    <Dialog {...rest} command={command?.(values)} submit={() => submit(values)}>
      {text && <p>{text}</p>}
      {specs.map(([name, spec]) => (
        <Field
          key={name}
          {...spec}
          value={values[name]}
          onChange={(value) => setValues({ ...values, [name]: value })}
        />
      ))}
    </Dialog>
  );
}

/** A button that opens a dialog with a few fields. */
export function AskButton<K extends string>(
  props: Question<K> & { label: string; primary?: boolean; disabled?: boolean; tooltip?: string },
): JSX.Element | null {
  const { label, primary, disabled, tooltip, ...question } = props;
  if (!useWritable()) {
    return null;
  }
  return (
    <button
      type="button"
      class={primary ? "primary" : ""}
      disabled={disabled}
      title={tooltip}
      onClick={() => openDialog(<QuestionDialog button={label} {...question} />)}
    >
      {label}
    </button>
  );
}

export function DeleteButton(props: { what: string; url: string; label?: string; then?: () => void }): JSX.Element {
  const { what, url, label = "Delete", then } = props;
  return (
    <AskButton
      label={label}
      title={`${label} ${what}?`}
      text="This cannot be undone."
      danger
      submit={() => change("DELETE", url).then(then)}
    />
  );
}

export function showToken(title: string, instruction: string, token: string): void {
  openDialog(
    <Dialog title={title}>
      <p>{instruction}</p>
      <textarea aria-label="Token" readOnly rows={6} value={token} onFocus={(event) => event.currentTarget.select()} />
    </Dialog>,
  );
}
