/** Applies one action to many objects. */
import { ApiError, forEachLimited, messageOf } from "./api";
import { guardPage } from "./unsaved";

const FAILURES_NAMED = 3;

/** This page sends each object's request, so closing the page would leave the rest undone. */
let unfinishedBatches = 0;
guardPage(() => unfinishedBatches > 0);

/** A failure does not stop the work on the other objects. The error names the objects that have failed. */
export async function runBatch<T>(
  targets: T[],
  nameOf: (target: T) => string,
  work: (target: T) => Promise<unknown>,
): Promise<void> {
  const failures: string[] = [];
  const batch = Number(targets.length > 1);
  unfinishedBatches += batch;
  await forEachLimited(targets, async (target) => {
    await work(target).catch((error: unknown) => {
      const message = `${nameOf(target)}: ${messageOf(error)}`;
      // A remedy repeats the whole work, so it is offered only for a single object.
      if (targets.length === 1 && error instanceof ApiError) {
        throw Object.assign(error, { message });
      }
      failures.push(message);
    });
  });
  unfinishedBatches -= batch;
  if (failures.length > 0) {
    const more = failures.length > FAILURES_NAMED ? `\nand ${failures.length - FAILURES_NAMED} more` : "";
    throw new Error(failures.slice(0, FAILURES_NAMED).join("\n") + more);
  }
}
