import { describe, expect, it } from 'vitest'
import { read } from './pages.ts'

describe('README.md', () => {
  it('has the numbers of docs/benchmarks.md', () => {
    const cellsOfTable = (page: string): string[][] => {
      const [table = ''] = /^\| {2}\| small tuple[\s\S]*?\n\n/m.exec(read(page)) ?? []
      return table.split('\n').map((row) => row.split('|').map((cell) => cell.trim()))
    }
    const [columns = [], , ...own] = cellsOfTable('README.md')
    expect(own.length).toBeGreaterThan(3)
    const [all = [], ...measured] = cellsOfTable('docs/benchmarks.md')
    for (const [, name = '', ...numbers] of own.filter((row) => row.length > 1)) {
      const row = measured.find((it) => it[1] === name) ?? []
      expect(columns.slice(2).map((column) => row[all.lastIndexOf(column)])).toEqual(numbers)
    }
  })
})
