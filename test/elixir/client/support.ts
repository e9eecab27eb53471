import { readFileSync } from 'node:fs'
import { basename } from 'node:path'
import { fileURLToPath } from 'node:url'
import { printClientFile } from '../../../src/elixir/codegen/client-file.ts'
import type { RemoteCall } from '../../../src/elixir/codegen/introspection.ts'
import { readModules } from '../../../src/elixir/codegen/module-reader.ts'
import type { OtpNode } from '../../support/otp.ts'
import type { TestNode } from '../../support/scene.ts'

export const fixture = (name: string): string => fileURLToPath(new URL(`fixtures/${name}`, import.meta.url))

/** Compiles a fixture to files on the node's code path, as Mix would. `strip` removes what a release removes. */
export async function compileFixture(otp: OtpNode, name: string, { strip = false } = {}): Promise<void> {
  const compile = name.endsWith('.erl')
    ? `File.write!(path, source)
       {:ok, module, beam} = :compile.file(String.to_charlist(path), [:binary, :debug_info])
       [{module, beam}]`
    : `Code.compile_string(source, "${basename(name)}")`
  await otp.eval(
    `ebin = System.fetch_env!("HOME")
     path = Path.join(ebin, "${basename(name)}")
     Code.prepend_path(ebin)
     for {module, beam} <- (${compile}) do
       beam = if ${strip}, do: elem(Mix.Release.strip_beam(beam), 1), else: beam
       file = Path.join(ebin, "#{module}.beam")
       File.write!(file, beam)
       :code.purge(module)
       {:module, _} = :code.load_binary(module, String.to_charlist(file), beam)
     end
     path`,
    { bind: { Source: readFileSync(fixture(name)) }, timeout: 100_000 },
  )
}

export function remoteCall(node: TestNode, otp: OtpNode): RemoteCall {
  return (module, name, args) => node.rpc(otp.name, module, name, args, { timeout: 60_000, terms: { floats: 'exact' } })
}

/** Generates a client that imports Tsunagi's source, like those in `fixtures/`. */
export async function generate(call: RemoteCall, modules: readonly string[], infer = false): Promise<string> {
  return printClientFile(await readModules(call, modules, { infer }))
    .replace("from 'tsunagi/elixir'", "from '../../../../src/elixir/client/index.ts'")
    .replace("from 'tsunagi/term'", "from '../../../../src/erlang/term/index.ts'")
}

/** The methods of a generated client, each on one line, sorted. */
export function signaturesIn(source: string): string[] {
  const body = /Client \{\n(.*?)\n\}/s.exec(source.replace(/^ *\/\*\*.*?\*\/\n/gms, ''))?.[1] ?? ''
  const methods = body.split(/\n(?= {2}[\w'])/)
  return methods
    .map((it) =>
      it
        .replace(/(?<=[(<])\n\s*|,?\n\s*(?=[)>])/g, '')
        .replace(/\s+/g, ' ')
        .trim(),
    )
    .sort()
}

/** The signatures in a fixture's `#=>` comments. */
export function expectedSignatures(name: string): string[] {
  return [...(readFileSync(fixture(name), 'utf8').match(/(?<=#=> ).*/g) ?? [])].sort()
}
