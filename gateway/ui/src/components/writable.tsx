/** Whether the user may change the objects on a screen. Buttons that write are left out where the user may not. */
import { createContext } from "preact";
import { useContext } from "preact/hooks";

const context = createContext(true);

export const Writable = context.Provider;

export function useWritable(): boolean {
  return useContext(context);
}
