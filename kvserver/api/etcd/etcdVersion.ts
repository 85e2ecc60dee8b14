/** The etcd release whose behavior this API implements. Clients use it for feature detection. */
export const etcdVersion = "3.7.1";
/** What etcd reports as its cluster version and storage version: the same release without the patch level. */
export const etcdClusterVersion = "3.7.0";
