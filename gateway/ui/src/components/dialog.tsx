/** Modal dialogs. The native element traps the focus and closes on Escape. */
import type { ComponentChildren, ComponentType, InputHTMLAttributes, JSX } from "preact";
import { useErrorBoundary, useId, useLayoutEffect, useRef, useState } from "preact/hooks";

import { change, messageOf, withAmendments } from "../data/api";
import { Store, useStore } from "../data/store";
import { useUnsaved } from "../data/unsaved";
import { Notice } from "./basics";
import { notify, refusedButton, wroteSomething } from "./feedback";
import { useFieldError, useFormError } from "./form_errors";
import { Choices, RefusalActions, choicesAfter } from "./refusal";
import { useWritable } from "./writable";

const current = new Store<JSX.Element | undefined>(undefined);
let opened = 0;

export function openDialog(content: JSX.Element): void {
  current.set(<div key={++opened}>{content}</div>);
}

refusedButton.subscribe((refused) => {
  if (refused) {
    openDialog(
      <Dialog title="The request has failed" button="Try again" submit={refused.run} failure={refused.failure} />,
    );
  }
});

export function DialogHost(): JSX.Element | null {
  useErrorBoundary((error: unknown) => {
    console.error(error);
    current.set(undefined);
    notify(`The dialog was closed, because of a fault in the web UI: ${messageOf(error)}`, "bad");
  });
  return useStore(current) ?? null;
}

interface DialogProps {
  title: string;
  /** Without `submit`, the dialog only has a Close button. */
  submit?: () => Promise<unknown>;
  button?: string;
  danger?: boolean;
  wide?: boolean;
  /** Closing the dialog would lose an edit, so it asks first. */
  unsaved?: boolean;
  /** The form cannot be submitted yet. */
  incomplete?: boolean;
  /** The equivalent command line. */
  command?: string;
  /** Of an attempt before the dialog was opened. */
  failure?: unknown;
  children?: ComponentChildren;
}

export function Dialog(props: DialogProps): JSX.Element {
  const { title, submit, button = "Save", danger, wide, unsaved = false, incomplete, command, children } = props;
  const element = useRef<HTMLDialogElement>(null);
  const [busy, setBusy] = useState(false);
  const [failure, setFailure] = useState(props.failure);
  const [choices, setChoices] = useState(() => choicesAfter(failure));
  const accepted = choices.filter((choice) => choice.accepted);
  const [withErrors, generalError] = useFormError(failure === undefined ? "" : messageOf(failure));
  const forgetFailure = (): void => {
    setFailure(undefined);
    setChoices([]);
  };
  const [leaving, setLeaving] = useState(false);
  useUnsaved(unsaved && !busy);
  const leave = (event: Event): void => {
    event.preventDefault();
    if (unsaved && !busy) {
      setLeaving(true);
    } else {
      element.current?.close();
    }
  };
  useLayoutEffect(() => element.current?.showModal(), []);
  const send = async (event: Event): Promise<void> => {
    event.preventDefault();
    setBusy(true);
    setFailure(undefined);
    setLeaving(false);
    try {
      await withAmendments(accepted, async () => submit?.());
      element.current?.close();
    } catch (error) {
      // A dialog can be closed while its operation continues.
      if (element.current?.open) {
        setFailure(error);
        setChoices(choicesAfter(error, choices));
      } else {
        notify(messageOf(error), "bad");
      }
      setBusy(false);
    }
    wroteSomething();
  };
  const own = useRef(opened);
  return (
    <dialog
      ref={element}
      class={wide ? "wide" : ""}
      aria-label={title}
      onCancel={leave}
      onClose={() => own.current === opened && current.set(undefined)}
    >
      <form onSubmit={(event) => void send(event)} onInput={forgetFailure}>
        <h2>{title}</h2>
        <div class="dialog-body">{withErrors(children)}</div>
        {generalError && <Notice>{generalError}</Notice>}
        <Choices choices={choices} onChange={setChoices} />
        <RefusalActions failure={failure} leave={() => element.current?.close()} />
        {leaving && (
          <Notice tone="warn">
            <span>Your changes are not saved.</span>
            <button type="button" onClick={() => element.current?.close()}>
              Discard them
            </button>
          </Notice>
        )}
        {command && <code class="command">{command}</code>}
        <div class="actions">
          <button type="button" onClick={leave}>
            {submit && !busy ? "Cancel" : "Close"}
          </button>
          {submit && (
            <button
              class={danger || accepted.length > 0 ? "danger" : "primary"}
              disabled={busy || incomplete}
              aria-busy={busy}
            >
              {button}
            </button>
          )}
        </div>
      </form>
    </dialog>
  );
}

/** What a field passes to a control of its own. */
export interface ControlProps {
  /** For the main element. */
  attributes: Pick<InputHTMLAttributes, "aria-label" | "aria-invalid" | "aria-describedby" | "required">;
  label: string;
  placeholder?: string;
  value: string;
  onChange: (value: string) => void;
}

export interface FieldSpec {
  label: string;
  hint?: string;
  initial?: string;
  /** Says what an empty value means. */
  placeholder?: string;
  /** Replaces the text box. */
  control?: ComponentType<ControlProps>;
  required?: boolean;
  multiline?: boolean;
  secret?: boolean;
  /** The browser refuses anything but a whole number that JSON can hold exactly. */
  digits?: boolean;
  /** The words by which the server's errors refer to this field. */
  names?: string[];
  /** A word that such errors also have, if several fields have the same names. */
  scope?: string;
  /** What the form calls the scope, if that differs. */
  scopeLabel?: string;
  /** Offered while the user types. */
  suggestions?: string[];
  /** Pairs of value and label, or values that are their own labels. */
  choices?: (string | [string, string])[];
}

/** The forms of some fields of a message. */
export type FieldsOf<Message, Spec = FieldSpec> = Partial<Record<keyof Message, Spec>>;

const DIGITS = { inputMode: "numeric", pattern: "\\d{0,15}", title: "A whole number" };

export function Field(props: FieldSpec & { value: string; onChange: (value: string) => void }): JSX.Element {
  const { label, hint, required, multiline, secret, names = [], suggestions, choices, value, onChange } = props;
  const { control: Control, placeholder } = props;
  const error = useFieldError(names, props.scope, props.scopeLabel);
  const list = useId();
  const attributes = { ...error.attributes, required, "aria-label": label };
  const control = {
    ...attributes,
    value,
    onInput: (event: { currentTarget: { value: string } }) => onChange(event.currentTarget.value),
  };
  const options = choices?.map((choice) => (typeof choice === "string" ? [choice, choice] : choice));
  return (
    <label class="field">
      <span>{label}</span>
      {Control && <Control {...{ attributes, label, placeholder, value, onChange }} />}
      {options && (
        <select {...control}>
          {options.map(([id, text]) => (
            <option key={id} value={id}>
              {text}
            </option>
          ))}
        </select>
      )}
      {!options &&
        !Control &&
        (multiline ? (
          <textarea {...control} rows={5} spellcheck={false} />
        ) : (
          <input
            {...control}
            {...(secret ? { type: "password" } : { type: "text", list: suggestions && list })}
            autocomplete="off"
            placeholder={placeholder}
            onChange={({ currentTarget }) => {
              // A pasted name often ends with a space. Other text is the server's to interpret.
              const trimmed = currentTarget.value.trim();
              if (names.includes("name") && trimmed !== currentTarget.value) onChange(trimmed);
            }}
            {...(props.digits && DIGITS)}
          />
        ))}
      {suggestions && (
        <datalist id={list}>
          {suggestions.map((text) => (
            <option key={text} value={text} />
          ))}
        </datalist>
      )}
      {error.notice}
      {hint && <small>{hint}</small>}
    </label>
  );
}

export interface Question<K extends string> extends Pick<DialogProps, "title" | "button" | "danger"> {
  text?: string;
  fields?: Record<K, FieldSpec>;
  command?: (values: Record<K, string>) => string;
  submit: (values: Record<K, string>) => Promise<unknown>;
}

function QuestionDialog<K extends string>({ text, fields, command, submit, ...rest }: Question<K>): JSX.Element {
  const specs = Object.entries<FieldSpec>(fields ?? {}) as [K, FieldSpec][];
  const [initial] = useState(
    () =>
      Object.fromEntries(
        specs.map(([name, spec]) => [name, spec.initial ?? [spec.choices?.[0] ?? ""].flat()[0]]),
      ) as Record<K, string>,
  );
  const [values, setValues] = useState(initial);
  const typed = specs.some(([name, { choices }]) => !choices && values[name] !== initial[name]);
  return (
    <Dialog {...rest} unsaved={typed} command={command?.(values)} submit={() => submit(values)}>
      {text && <p>{text}</p>}
      {specs.map(([name, spec]) => (
        <Field
          key={name}
          names={[name]}
          {...spec}
          value={values[name]}
          onChange={(value) => setValues({ ...values, [name]: value })}
        />
      ))}
    </Dialog>
  );
}

/** Opens a dialog that asks before `submit` runs. */
export function ask<K extends string>(question: Question<K>): void {
  openDialog(<QuestionDialog {...question} />);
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
      onClick={() => ask({ button: label, ...question })}
    >
      {label}
    </button>
  );
}

/** A button that opens a dialog of its own. */
export function DialogButton(props: {
  label: string;
  primary?: boolean;
  disabled?: boolean;
  children: JSX.Element;
}): JSX.Element | null {
  const { label, primary, disabled, children } = props;
  return useWritable() ? (
    <button type="button" class={primary ? "primary" : ""} disabled={disabled} onClick={() => openDialog(children)}>
      {label}
    </button>
  ) : null;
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
