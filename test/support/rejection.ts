/** Returns the error with which `promise` rejects. Throws if it resolves. */
export function rejectionOf<E = Error>(promise: Promise<unknown>): Promise<E> {
  return promise.then(
    () => Promise.reject(new Error("expected the promise to reject")),
    (error: unknown) => error as E,
  );
}
