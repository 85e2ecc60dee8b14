/** The `cause` of a LEASE_EXPIRED error if no renewal was even attempted in time. */
export const processStalled = "this process was paused, or has blocked its event loop";
/** The `cause` of a LEASE_EXPIRED error if the renewals were sent in time. */
export const renewalsFailed = "the cluster was unavailable";
