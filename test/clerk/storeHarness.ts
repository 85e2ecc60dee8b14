import type { ClerkSettings } from "../../clerk/index.js";
import { harness, whileTimePasses, type Harness } from "./harness.js";
import { StoreModel } from "./storeModel.js";

export interface StoreHarness extends Harness {
  readonly model: StoreModel;
}

/** Runs `test` with a Clerk connected to one fake node that serves a model store. */
export async function withStore(
  test: (fixture: StoreHarness) => Promise<void>,
  settings: ClerkSettings = {},
): Promise<void> {
  const fixture = harness(1, settings);
  const model = new StoreModel(fixture.clock);
  fixture.nodes[0]!.onRequest = (request) => model.respond(request);
  await whileTimePasses(fixture.clock, () => test({ ...fixture, model }));
  await fixture.clerk.close();
}
