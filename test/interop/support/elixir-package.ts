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
