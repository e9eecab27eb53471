/** Keeps the READMEs in `src/`, and the architecture page that leads to them, in step with the tree. */
import { existsSync, readdirSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { blocksOf, read, sourceReadmes, top } from './pages.ts'

const ARCHITECTURE = 'docs/internals/architecture.md'
/** About one screen. */
const MAX_LINES = 60

function foldersIn(parent: string): string[] {
  return readdirSync(join(top, parent), { withFileTypes: true })
    .filter((entry) => entry.isDirectory())
    .map(({ name }) => `${parent}/${name}`)
}

/** The words in a page's code that contain a slash or have a source file's extension, other than package names. */
function pathsIn(page: string): string[] {
  return (read(page).match(/```[\s\S]*?```|`[^`]+`/g) ?? [])
    .flatMap((code) => code.split(/[\s`]+/))
    .filter((word) => /\/|\.([cm]?[jt]s|json|md|sql)$/.test(word) && !/^(tsunagi\/|@)/.test(word))
}

describe('the READMEs in src/', () => {
  it('cover every top-level folder and every engine', () => {
    const folders = [...foldersIn('src'), ...foldersIn('src/engines')]
    expect(folders.filter((folder) => !sourceReadmes.includes(`${folder}/README.md`))).toEqual([])
  })

  describe.each(sourceReadmes)('%s', (page) => {
    it('names only paths that exist, relative to its folder or to the repository root', () => {
      const exists = (path: string): boolean => [dirname(page), '.'].some((base) => existsSync(join(top, base, path)))
      expect(pathsIn(page).filter((path) => !exists(path))).toEqual([])
    })

    it('gives its imports, three files to read first and its invariants, on one screen', () => {
      const text = read(page)
      expect(text).toContain('May import')
      expect(text).toMatch(/^## Read first\n\n1\. `[\s\S]*^3\. `[\s\S]*^## Invariants$/m)
      expect(text.trimEnd().split('\n').length).toBeLessThanOrEqual(MAX_LINES)
    })

    it("has a command that runs its folder's tests", () => {
      const words = blocksOf(page).flatMap(({ language, text }) => (language === 'sh' ? text.split(/\s+/) : []))
      expect(words).toContain(dirname(page).replace(/^src/, 'test'))
    })
  })
})

describe(ARCHITECTURE, () => {
  it('has a row for every top-level folder, and no other', () => {
    const rows = Array.from(read(ARCHITECTURE).matchAll(/^\| `(src\/[^`]+)` \|/gm), ([, folder]) => folder)
    expect(rows.sort()).toEqual(foldersIn('src').sort())
  })

  it('names only paths that exist', () => {
    expect(pathsIn(ARCHITECTURE).filter((path) => !existsSync(join(top, path)))).toEqual([])
  })
})
