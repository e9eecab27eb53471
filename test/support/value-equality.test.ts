/** @module-tag long */
import { join, relative } from 'node:path'
import { fileURLToPath } from 'node:url'
import { type Node, SyntaxKind } from 'typescript/unstable/ast'
import { isBinaryExpression } from 'typescript/unstable/ast/is'
import { API } from 'typescript/unstable/sync'
import { expect, it } from 'vitest'
import { Folder } from '../config/folder.ts'

const top = fileURLToPath(new URL('../../', import.meta.url))

/** Equal values of these types can be different objects, for example after decoding. */
const VALUE_TYPE = /^(Pid|Port|Reference|Version)$/
const OPERATORS = [SyntaxKind.EqualsEqualsEqualsToken, SyntaxKind.ExclamationEqualsEqualsToken]

/** Finds comparisons by identity of values that need `equals`. A line can opt out with `// Identity: reason`. */
function identityComparisons(tsconfig: string, directory: string): string[] {
  const api = new API({ cwd: top })
  try {
    const [project] = api.updateSnapshot({ openProjects: [tsconfig] }).getProjects()
    const { checker, program } = project!
    const typeNames = (node: Node): string[] => checker.typeToString(checker.getTypeAtLocation(node)!).split(' | ')
    const isPrimitive = (names: string[]): boolean => names.every((name) => /^(undefined|null|".*"|Atom)$/.test(name))

    const found: string[] = []
    for (const name of program.getSourceFileNames().filter((each) => each.startsWith(directory))) {
      const file = program.getSourceFile(name)!
      const visit = (node: Node): void => {
        node.forEachChild(visit)
        if (!isBinaryExpression(node) || !OPERATORS.includes(node.operatorToken.kind)) return

        const text = file.text.slice(node.pos, node.end).trim()
        if (/ (undefined|null|-?\d+|'.*')$/.test(text)) return
        const sides = [typeNames(node.left), typeNames(node.right)]
        if (sides.some(isPrimitive) || !sides.flat().some((type) => VALUE_TYPE.test(type))) return

        const lines = file.text.slice(0, node.end).split('\n')
        if (!lines.at(-2)?.includes('// Identity: ')) found.push(`${relative(directory, name)}: ${text}`)
      }
      visit(file)
    }
    return found
  } finally {
    api.close()
  }
}

it('the source never compares pids, ports, references or versions with ===', { timeout: 240_000 }, () => {
  expect(identityComparisons(join(top, 'tsconfig.build.json'), join(top, 'src'))).toEqual([])
})

it('the check finds such a comparison', () => {
  using folder = new Folder({
    'tsconfig.json': JSON.stringify({ compilerOptions: { strict: true, types: [] }, files: ['a.ts'] }),
    'a.ts': 'class Pid { id = 0 }\nexport const same = (a: Pid | undefined, b: Pid) => a !== undefined && a === b',
  })
  expect(identityComparisons(join(folder.path, 'tsconfig.json'), folder.path)).toEqual(['a.ts: a === b'])
})
