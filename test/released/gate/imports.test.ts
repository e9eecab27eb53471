import { expect, it } from 'vitest'
import { adaptImports } from './imports.ts'

const today: Record<string, string> = { 'src/index.ts': '', 'src/new/a.ts': 'export function kept() { removed() }' }

function adapt(files: Record<string, string>) {
  return adaptImports(new Map(Object.entries(files)), {
    renames: new Map([['src/a.ts', 'src/new/a.ts']]),
    isInternal: (path) => path.startsWith('src/') && path !== 'src/index.ts',
    read: (path) => today[path],
  })
}

it('follows a renamed file', () => {
  const text = "import { kept as k, type T } from '../src/a.ts'\nvi.mock('../src/a.ts')"
  const { adapted, gone } = adapt({ 'test/a.ts': text })
  expect([adapted.get('test/a.ts'), gone.size]).toEqual([text.replaceAll('src/', 'src/new/'), 0])
})

it('finds the files that need a removed internal, directly or not', () => {
  const { gone } = adapt({
    'test/indirect.ts': "import { x } from './file.ts'",
    'test/file.ts': "import { b } from '../src/b.ts'",
    'test/name.ts': "import { kept, removed } from '../src/a.ts'",
  })
  expect(Object.fromEntries(gone)).toEqual({
    'test/indirect.ts': 'all of src/b.ts',
    'test/file.ts': 'all of src/b.ts',
    'test/name.ts': 'removed of src/a.ts',
  })
})

it('does not skip a file for a removed type or public export', () => {
  const text = "import type { B } from '../src/b.ts'\nimport { startNode } from '../src/index.ts'"
  expect(adapt({ 'test/a.ts': text }).gone.size).toBe(0)
})
