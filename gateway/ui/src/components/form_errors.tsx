/** Shows a form's error at the field that it names. The server's errors name the field or key that they concern. */
import { type ComponentChildren, type JSX, type RefObject, createContext } from "preact";
import { useContext, useEffect, useId, useRef, useState } from "preact/hooks";

interface Claim {
  /** The error belongs to the field if it mentions one of these, and the scope. */
  names: string[];
  scope: string;
}

interface FormError {
  message: string;
  claims: Map<string, Claim>;
  /** The ID of the field that shows the message. */
  shownAt?: string;
}

const context = createContext<FormError>({ message: "", claims: new Map() });

/**
 * Where the message mentions the name, or -1. "listen_address" also matches "Listen address", but not
 * "user.listen_address". A name that begins with a dot matches the end of a key.
 */
function findMention(message: string, name: string): number {
  const pattern = name.replace(/[^\w ]/g, "\\$&").replace(/_/g, "[_ ]");
  return message.search(new RegExp(`${name.startsWith(".") ? "" : "(?<![\\w.-])"}${pattern}(?![\\w-]|\\.\\w)`, "i"));
}

/** A field with a scope wins, then the longest name, then the first. An empty name stands for the whole scope. */
function findField(message: string, claims: Map<string, Claim>): string | undefined {
  return [...claims]
    .filter(([, { scope }]) => !scope || findMention(message, scope) >= 0)
    .flatMap(([id, { names, scope }]) =>
      names.map((name) => ({ id, name, scope, at: name ? findMention(message, name) : 0 })),
    )
    .filter(({ at }) => at >= 0)
    .sort((a, b) => Number(!a.scope) - Number(!b.scope) || b.name.length - a.name.length || a.at - b.at)[0]?.id;
}

/** Returns a function that wraps the form's fields, and the message if no field shows it. */
export function useFormError(message: string): [(fields: ComponentChildren) => JSX.Element, string] {
  const [claims] = useState(() => new Map<string, Claim>());
  const withoutHint = message.replace(/; .*/s, ""); // a hint can name other fields
  const shownAt = message ? (findField(withoutHint, claims) ?? findField(message, claims)) : undefined;
  return [
    (fields) => <context.Provider value={{ message, claims, shownAt }}>{fields}</context.Provider>,
    shownAt ? "" : message,
  ];
}

interface FieldError {
  /** For the field's control. */
  attributes: { "aria-invalid"?: true; "aria-describedby"?: string };
  notice?: JSX.Element;
}

function reveal(notice: RefObject<HTMLElement | null>): void {
  for (let group = notice.current?.closest("details"); group; group = group.parentElement?.closest("details")) {
    group.open = true;
  }
  (notice.current?.closest("label") ?? notice.current)?.scrollIntoView({ block: "nearest" });
}

/** The notice has `scopeLabel` in place of the scope, because the server counts rows from 0. */
export function useFieldError(names: string[], scope = "", scopeLabel = scope): FieldError {
  const { message, claims, shownAt } = useContext(context);
  const id = useId();
  const notice = useRef<HTMLElement>(null);
  claims.set(id, { names, scope });
  useEffect(() => () => claims.delete(id), [claims, id]);
  useEffect(() => reveal(notice), [message, shownAt]);
  if (shownAt !== id) {
    return { attributes: {} };
  }
  return {
    attributes: { "aria-invalid": true, "aria-describedby": id },
    notice: (
      <small id={id} ref={notice} class="field-error" role="alert">
        {message.replace(scope, () => scopeLabel)}
      </small>
    ),
  };
}
