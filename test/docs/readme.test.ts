import { expect, it } from 'vitest'
import { read } from './pages.ts'

/** The rows of the first table that has a column for the CPU time of a call, without the separator row. */
function messageTable(page: string): string[][] {
  const [table = ''] = /^\| \| CPU per call[\s\S]*?(?=\n\n)/m.exec(read(page)) ?? []
  const rows = table.split('\n').filter((row) => !row.startsWith('|---'))
  return rows.map((row) =>
    row
      .split('|')
      .slice(1, -1)
      .map((cell) => cell.trim()),
  )
}

it('README.md quotes the figures in docs/reference/benchmarks.md', () => {
  const [columns = [], ...quoted] = messageTable('README.md')
  const [allColumns = [], ...measured] = messageTable('docs/reference/benchmarks.md')
  expect(quoted.length).toBeGreaterThan(2)

  for (const row of quoted) {
    const source = measured.find(([name]) => name === row[0]) ?? []
    expect(row).toEqual(columns.map((column) => source[allColumns.indexOf(column)]))
  }
})

it("the site's sidebar has the groups and words of the README's table of pages", () => {
  const groups = read('docs/.vitepress/config.ts')
    .toLowerCase()
    .split(/^ {4}text: /m)
  const table = read('README.md').split('## Documentation')[1]?.toLowerCase() ?? ''
  const rows = [...table.matchAll(/^\| ([^|]+) \| (\[.*) \|$/gm)]
  expect(rows.length).toBeGreaterThan(4)

  for (const [, topic, links = ''] of rows) {
    const group = groups.find((text) => text.startsWith(`'${topic}'`))
    for (const [, text, page] of links.matchAll(/\[([^\]]+)\]\(docs\/([\w-]+)\.md\)/g)) {
      expect(group, topic).toContain(`{ text: '${text}', link: '/${page}' }`)
    }
  }
})
