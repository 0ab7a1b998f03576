/** Keeps a part of the page that fails from taking the others with it. */
import type { ComponentChildren, JSX } from "preact";
import { useEffect, useErrorBoundary } from "preact/hooks";

import { messageOf } from "../data/api";
import { route } from "../data/route";

/** Shows the error in place of the children, until the user retries or opens another screen. */
export function Guard({ what, children }: { what: string; children: ComponentChildren }): JSX.Element {
  const [error, reset] = useErrorBoundary((failure) => console.error(failure)) as [unknown, () => void];
  useEffect(() => route.subscribe(reset), [reset]);
  return error === undefined ? (
    <>{children}</>
  ) : (
    <div class="notice bad" role="alert">
      <span>
        {what} cannot be shown, because of a fault in the web UI: {messageOf(error)}
      </span>
      <button type="button" onClick={reset}>
        Try again
      </button>
    </div>
  );
}
