// `test/frameworks` runs and type-checks the examples that these pages print.
import { describe, expect, it } from 'vitest'
import { blocksOf, read } from './pages.ts'

const manifestOf = (example: string) => JSON.parse(read(`examples/${example}/package.json`))

function expectQuotes(page: string, example: string): void {
  for (const { language, text } of blocksOf(`docs/frameworks/${page}.md`)) {
    const [, file] = /^\/\/ (\S+)\n/.exec(text) ?? []
    if (language === 'json') expect(manifestOf(example)).toMatchObject(JSON.parse(text))
    else if (language !== 'sh') expect(`${text}\n`).toBe(`// ${file}\n${read(`examples/${example}/${file}`)}`)
  }
}

describe('the common steps', () => {
  it('print only files of the Next.js example', () => expectQuotes('common-steps', 'nextjs'))

  it.each([
    ['shop.ts', 'sveltekit/src/lib/server'],
    ['types.ts', 'sveltekit/src/lib/server'],
    ['shop.ts', 'nuxt/server/utils'],
  ])('print the same %s as in examples/%s', (file, folder) => {
    expect(read(`examples/${folder}/${file}`)).toBe(read(`examples/nextjs/lib/${file}`))
  })
})

describe.each(['nextjs', 'sveltekit', 'nuxt'])('the %s guide', (name) => {
  const manifest = manifestOf(name)

  it('prints only the files and scripts of its example', () => expectQuotes(name, name))

  it('has the tested versions on the compatibility page', () => {
    const row = read('docs/reference/compatibility.md')
      .split('\n')
      .find((line) => line.includes(`/${name}.md) |`))
    const installed = { ...manifest.dependencies, ...manifest.devDependencies }
    for (const [, dependency, version] of row!.matchAll(/`(\S+)` ([\d.]+)/g))
      expect(installed[dependency!]).toBe(version)
  })
})
