/** Shows why a request has failed. A missing login is no fault, so it gets instructions instead. */
export function Problem({ text }: { readonly text: string }) {
  const command = "npx mprpc-raft admin link";
  if (!text.includes(command)) return <p class="trouble">{text}</p>;
  return (
    <p>
      To log in, run <code>{`${command} http://${location.host}${location.pathname}`}</code> and
      open the link that it prints. If the cluster has a secret, put it in <code>KV_SECRET</code>.
      Otherwise, add <code>-f</code> with the config file, or with the <code>dataDir</code> of an
      embedded node.
    </p>
  );
}
