import { expect, it } from 'vitest'
import { sidebar } from '../../docs/.vitepress/sidebar.ts'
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

it("the README's table of pages has the sections and words of the site's sidebar", () => {
  const table = read('README.md').split('## Documentation')[1]?.toLowerCase() ?? ''
  const rows = [...table.matchAll(/^\| ([^|]+) \| (\[.*) \|$/gm)]
  expect(rows.map(([, topic]) => topic)).toEqual(sidebar.map(({ text }) => text.toLowerCase()))

  for (const [index, [, topic, cell = '']] of rows.entries()) {
    const items = sidebar[index]?.items.map(({ text, link }) => `[${text.toLowerCase()}](docs${link}.md)`)
    const links = cell.match(/\[[^\]]+\]\(docs\/[^)]+\)/g) ?? []
    expect(links, topic).not.toEqual([])
    expect(items, topic).toEqual(expect.arrayContaining(links))
  }
})
