/** Pastes text into a virtual machine by typing it, which needs no agent in the guest. */
import type { JSX, RefObject } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";

import { Notice } from "../../components/basics";
import { Dialog, Field, openDialog } from "../../components/dialog";
import { messageOf } from "../../data/api";
import { focusScreen, typeText, untypable } from "./keyboard";

/** Typing these takes about five minutes. */
const CHARACTERS_MAX = 10_000;
const UNTYPABLE_SHOWN = 10;
const HINT =
  "It is typed key by key, and a line end presses Enter. The guest needs the US keyboard layout, with Caps Lock off. " +
  "Only ASCII characters can be typed: no accents, other scripts or curly quotes.";

function objection(text: string): string {
  const refused = untypable(text);
  if (refused.length > 0) {
    const more = refused.length > UNTYPABLE_SHOWN ? ` and ${refused.length - UNTYPABLE_SHOWN} more` : "";
    return `These characters cannot be typed: ${refused.slice(0, UNTYPABLE_SHOWN).join(", ")}${more}.`;
  }
  return text.length > CHARACTERS_MAX ? `At most ${CHARACTERS_MAX.toLocaleString()} characters can be typed.` : "";
}

function PasteDialog({ start }: { start: (text: string) => void }): JSX.Element {
  const [text, setText] = useState("");
  const refusal = objection(text);
  return (
    <Dialog
      title="Paste text"
      button="Type it"
      incomplete={text === "" || refusal !== ""}
      submit={() => Promise.resolve(start(text))}
    >
      <Field label="Text" multiline hint={HINT} value={text} onChange={setText} />
      {refusal && <Notice>{refusal}</Notice>}
    </Dialog>
  );
}

export function PasteButton({ screen }: { screen: RefObject<HTMLElement | null> }): JSX.Element {
  const [left, setLeft] = useState(0);
  const [error, setError] = useState("");
  const typing = useRef<AbortController>(null);
  useEffect(() => () => typing.current?.abort(), []);
  const type = async (text: string): Promise<void> => {
    typing.current = new AbortController();
    setError("");
    await typeText(screen.current, text, typing.current.signal, setLeft).catch((why: unknown) =>
      setError(messageOf(why)),
    );
    setLeft(0);
    focusScreen(screen.current);
  };
  return left > 0 ? (
    <button onClick={() => typing.current?.abort()}>Stop typing ({left} left)</button>
  ) : (
    <>
      <button onClick={() => openDialog(<PasteDialog start={(text) => void type(text)} />)}>Paste</button>
      {error && <Notice>{error}</Notice>}
    </>
  );
}
