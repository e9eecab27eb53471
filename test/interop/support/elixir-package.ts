import { readFileSync } from 'node:fs'
import type { OtpNode } from '../../support/otp.ts'

/** Compiles Elixir files in a node, in order. The node may run in a chroot, so it gets the source instead of a path. */
export async function compileElixir(elixir: OtpNode, ...files: readonly URL[]): Promise<void> {
  for (const file of files) {
    await elixir.eval('Code.compile_string(source); :ok', { bind: { Source: readFileSync(file) }, timeout: 60_000 })
  }
}

/** A file in the Elixir package's `lib/tsunagi`. */
export function packageFile(name: string): URL {
  return new URL(`../../../elixir/lib/tsunagi/${name}`, import.meta.url)
}

/** `Tsunagi.RPC`, `Tsunagi.Store` and what they need, in the order of compilation. */
export const CLUSTER_FILES = [
  'trace.ex',
  'rpc/error.ex',
  'rpc/deadline.ex',
  'rpc/instances.ex',
  'rpc/lanes.ex',
  'rpc/actor_call.ex',
  'rpc.ex',
  'store/client.ex',
  'store/watch.ex',
  'store.ex',
].map(packageFile)

/** Compiles {@link CLUSTER_FILES} in a node, and starts `Tsunagi.RPC`. */
export async function startPackage(elixir: OtpNode): Promise<void> {
  await compileElixir(elixir, ...CLUSTER_FILES)
  await elixir.eval('{:ok, pid} = Supervisor.start_link([Tsunagi.RPC], strategy: :one_for_one); Process.unlink(pid)')
}
