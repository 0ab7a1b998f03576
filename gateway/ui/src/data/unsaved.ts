/** Work that would be lost if the user left the screen or the page. */
import { useLayoutEffect } from "preact/hooks";

const edits = new Set<object>();

export function hasUnsavedEdits(): boolean {
  return edits.size > 0;
}

/** For a screen that has saved its edit and is about to navigate, or a user who discards it. */
export function forgetEdits(): void {
  edits.clear();
}

/** A layout effect ends together with its component, so a navigation right after a dialog has closed is not held up. */
export function useUnsaved(unsaved: boolean): void {
  useLayoutEffect(() => {
    const edit = {};
    if (unsaved) {
      edits.add(edit);
    }
    return () => edits.delete(edit);
  }, [unsaved]);
}

/** Makes the browser ask before it closes or reloads the page while `hasWork` is true. */
export function guardPage(hasWork: () => boolean): void {
  addEventListener("beforeunload", (event) => hasWork() && event.preventDefault());
}

guardPage(hasUnsavedEdits);
