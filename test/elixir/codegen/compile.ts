import { execFile } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'

export const top = fileURLToPath(new URL('../../../', import.meta.url))

/** Checks the TypeScript files in a folder under strict settings, and resolves to the compiler's errors. */
export async function compile(folder: string, target = 'es2023'): Promise<string> {
  const compilerOptions = {
    strict: true,
    exactOptionalPropertyTypes: true,
    noUnusedLocals: true,
    noUnusedParameters: true,
    verbatimModuleSyntax: true,
    noEmit: true,
    allowImportingTsExtensions: true,
    skipLibCheck: true,
    target,
    module: 'nodenext',
    typeRoots: [join(top, 'node_modules/@types')],
    types: ['node'],
  }
  writeFileSync(join(folder, 'tsconfig.json'), JSON.stringify({ compilerOptions }))
  const compiled = promisify(execFile)(process.execPath, [join(top, 'node_modules/typescript/bin/tsc'), '-p', folder])
  return (
    await compiled.catch((error: { stdout: string; message: string }) => ({ stdout: error.stdout || error.message }))
  ).stdout
}
