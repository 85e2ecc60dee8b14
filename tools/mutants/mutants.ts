import { accessMutants } from "./accessMutants.js";
import { adapterMutants } from "./adapterMutants.js";
import { assertionMutants } from "./assertionMutants.js";
import { attachMutants } from "./attachMutants.js";
import { batchMutants } from "./batchMutants.js";
import { cancelMutants } from "./cancelMutants.js";
import { clerkMutants } from "./clerkMutants.js";
import { codecMutants } from "./codecMutants.js";
import { commandLineMutants } from "./commandLineMutants.js";
import { dataMutants } from "./dataMutants.js";
import { directoryMutants } from "./directoryMutants.js";
import { electionMutants } from "./electionMutants.js";
import { feedMutants } from "./feedMutants.js";
import { http2Mutants } from "./http2Mutants.js";
import { identityMutants } from "./identityMutants.js";
import { jobControlMutants } from "./jobControlMutants.js";
import { joiningMutants } from "./joiningMutants.js";
import { logMutants } from "./logMutants.js";
import { machineMutants } from "./machineMutants.js";
import { memberMutants } from "./memberMutants.js";
import type { Mutant } from "./mutant.js";
import { operatorMutants } from "./operatorMutants.js";
import { peerMutants } from "./peerMutants.js";
import { readMutants } from "./readMutants.js";
import { recipeMutants } from "./recipeMutants.js";
import { replicaMutants } from "./replicaMutants.js";
import { requestMutants } from "./requestMutants.js";
import { restoreMutants } from "./restoreMutants.js";
import { rpcMutants } from "./rpcMutants.js";
import { serverMutants } from "./serverMutants.js";
import { snapshotMutants } from "./snapshotMutants.js";
import { storeMutants } from "./storeMutants.js";
import { versionMutants } from "./versionMutants.js";
import { watchMutants } from "./watchMutants.js";

export const mutants: readonly Mutant[] = [
  ...electionMutants,
  ...logMutants,
  ...snapshotMutants,
  ...directoryMutants,
  ...versionMutants,
  ...joiningMutants,
  ...memberMutants,
  ...peerMutants,
  ...machineMutants,
  ...identityMutants,
  ...readMutants,
  ...serverMutants,
  ...storeMutants,
  ...assertionMutants,
  ...requestMutants,
  ...replicaMutants,
  ...attachMutants,
  ...watchMutants,
  ...dataMutants,
  ...operatorMutants,
  ...restoreMutants,
  ...commandLineMutants,
  ...rpcMutants,
  ...codecMutants,
  ...http2Mutants,
  ...adapterMutants,
  ...clerkMutants,
  ...batchMutants,
  ...recipeMutants,
  ...jobControlMutants,
  ...feedMutants,
  ...cancelMutants,
  ...accessMutants,
];
