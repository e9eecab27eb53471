// `test/frameworks` runs and type-checks the examples that these pages print.
import { describe, expect, it } from 'vitest'
import { blocksOf, read } from './pages.ts'

describe.each(['nextjs', 'sveltekit', 'nuxt'])('the %s guide', (name) => {
  const manifest = JSON.parse(read(`examples/${name}/package.json`))

  it('prints only the files and scripts of its example', () => {
    for (const { language, text } of blocksOf(`docs/frameworks/${name}.md`)) {
      const [, file] = /^\/\/ (\S+)\n/.exec(text) ?? []
      if (language === 'json') expect(manifest).toMatchObject(JSON.parse(text))
      else expect(`${text}\n`).toBe(`// ${file}\n${read(`examples/${name}/${file}`)}`)
    }
  })

  it('has the tested versions on the compatibility page', () => {
    const row = read('docs/reference/compatibility.md')
      .split('\n')
      .find((line) => line.includes(`/${name}.md) |`))
    const installed = { ...manifest.dependencies, ...manifest.devDependencies }
    for (const [, dependency, version] of row!.matchAll(/`(\S+)` ([\d.]+)/g))
      expect(installed[dependency!]).toBe(version)
  })
})
