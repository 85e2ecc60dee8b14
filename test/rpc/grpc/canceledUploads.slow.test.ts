/** grpc-js ends an upload before it cancels it. The handler must not take that for a complete upload. */

import { status } from "@grpc/grpc-js";
import { expect, test } from "vitest";
import { bytes } from "../../support/bytes.js";
import { joinMethod, Upload } from "../requestSupport.js";
import { until } from "../support.js";
import { GrpcClient, readAll, startGrpc } from "./support.js";

test.each([
  { uploads: 1, cancelEvery: 1 },
  { uploads: 3_000, cancelEvery: 1 },
  { uploads: 3_000, cancelEvery: 2 },
  { uploads: 3_000, cancelEvery: Infinity },
])(
  "of $uploads simultaneous uploads, with 1 in $cancelEvery canceled, only the others are saved",
  async ({ uploads, cancelEvery }) => {
    const { service, port, errors } = await startGrpc({ maxStreams: uploads }, new Upload());
    const client = new GrpcClient(port, "test.Upload");
    const counts = { started: 0, saved: 0, failed: 0 };
    service.join = async (requests) => {
      try {
        for await (const _ of requests) counts.started++;
        counts.saved++;
      } catch {
        counts.failed++;
      }
      return {};
    };
    const calls = Array.from({ length: uploads }, () => client.open(joinMethod));
    const outcomes = Promise.all(calls.map((call) => readAll(call as never)));
    for (const call of calls) call.write({ Key: bytes("part") });
    await until(() => counts.started === uploads, "the first part of each upload");
    const isCanceled = (index: number) => (index + 1) % cancelEvery === 0;
    calls.forEach((call, index) => (isCanceled(index) ? call.cancel() : call.end()));
    expect((await outcomes).map(({ ended }) => ended.code)).toEqual(
      calls.map((_, index) => (isCanceled(index) ? status.CANCELLED : status.OK)),
    );
    await until(() => counts.saved + counts.failed === uploads, "the end of the handlers");
    expect(counts.failed).toBe(Math.floor(uploads / cancelEvery));
    expect(errors).toEqual([]);
  },
);
