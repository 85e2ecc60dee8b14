import type { ClerkSettings } from "../../clerk/index.js";
import { harness, whileTimePasses, type Harness } from "./harness.js";
import { StoreModel } from "./storeModel.js";

export interface StoreHarness extends Harness {
  readonly model: StoreModel;
}

/** Runs `test` with a Clerk connected to one fake node that serves a model store. */
export async function withStore(
  test: (made: StoreHarness) => Promise<void>,
  settings: ClerkSettings = {},
): Promise<void> {
  const made = harness(1, settings);
  const model = new StoreModel(made.clock);
  made.nodes[0]!.onRequest = (request) => model.answer(request);
  await whileTimePasses(made.clock, () => test({ ...made, model }));
  await made.clerk.close();
}
