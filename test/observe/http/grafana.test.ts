import { readFileSync } from 'node:fs'
import { describe, expect, it } from 'vitest'
import { METRIC_ROWS } from '../../../src/observe/http/metrics.ts'

const docs = new URL('../../../docs/', import.meta.url)
const read = (name: string): string => readFileSync(new URL(name, docs), 'utf8')

const HISTOGRAM_LABELS = {
  tsunagi_call_duration_seconds: ['kind', 'result'],
  tsunagi_served_call_duration_seconds: ['kind', 'result'],
  tsunagi_response_time_seconds: ['kind', 'module', 'method'],
  tsunagi_method_duration_seconds: ['kind', 'module', 'method'],
}
const HISTOGRAMS = Object.keys(HISTOGRAM_LABELS)
/** All metrics with their types and labels. */
const metrics = new Map([
  ...METRIC_ROWS.map(({ name, type, labels }) => [name, { type: type as string, labels: [...labels] }] as const),
  ...Object.entries(HISTOGRAM_LABELS).map(([name, labels]) => [name, { type: 'histogram', labels }] as const),
])
/** The names of the series in queries. */
const series = new Set([...metrics.keys(), ...HISTOGRAMS.flatMap((name) => [`${name}_bucket`, `${name}_count`])])

function used(text: string): string[] {
  return [...new Set(text.match(/\btsunagi_\w+/g))]
}

describe('docs/reference/metrics.md', () => {
  it('lists exactly the existing metrics with their types and labels', () => {
    const listed = [...read('reference/metrics.md').matchAll(/^\| `(tsunagi_\w+)` \| (\w+) \|(?: (.*?))? \|$/gm)]
    const rows = listed.map(([, name, type, labels = '']) => [name, type, labels] as const)
    expect(rows.map(([name]) => name).sort()).toEqual([...metrics.keys()].sort())
    for (const [name, type, labels] of rows) {
      if (labels === 'the same') continue
      // "`reason`: `a`, `b`" is one label with some of its values.
      const names = [...labels.matchAll(/`(\w+)`(?=:|,|$)/g)].map(([, label]) => label)
      const known = metrics.get(name as string)
      expect([name, type]).toEqual([name, known?.type])
      expect(names, name).toEqual(expect.arrayContaining([...(known?.labels ?? [])]))
      if (known?.labels.length === 0) expect(labels, name).toBe('')
    }
  })
})

describe('the Grafana dashboard', () => {
  interface Panel {
    readonly id: number
    readonly type: string
    readonly title: string
    readonly datasource?: { readonly type: string; readonly uid: string }
    readonly gridPos: { readonly x: number; readonly y: number; readonly w: number; readonly h: number }
    readonly targets?: readonly { readonly refId: string; readonly expr: string; readonly legendFormat: string }[]
  }
  const dashboard = JSON.parse(read('grafana/tsunagi.json'))
  const panels: readonly Panel[] = dashboard.panels

  it('can be imported: its panels have positions, queries and a selectable data source', () => {
    const variables = dashboard.templating.list.map(({ name, type }: { name: string; type: string }) => [name, type])
    expect(variables).toEqual([
      ['datasource', 'datasource'],
      ['job', 'query'],
      ['instance', 'query'],
    ])
    expect([dashboard.id, dashboard.schemaVersion >= 36, dashboard.title]).toEqual([null, true, 'Tsunagi'])
    expect(new Set(panels.map(({ id }) => id)).size).toBe(panels.length)
    for (const { gridPos, targets, type, title, datasource } of panels) {
      expect(gridPos.x + gridPos.w, title).toBeLessThanOrEqual(24)
      if (type === 'row') continue
      expect(datasource, title).toEqual({ type: 'prometheus', uid: ['$', '{datasource}'].join('') })
      expect(targets?.length, title).toBeGreaterThan(0)
      expect(new Set(targets?.map(({ refId }) => refId)).size, title).toBe(targets?.length)
    }
    const boxes = panels.map(({ gridPos }) => gridPos)
    for (const [i, a] of boxes.entries()) {
      for (const b of boxes.slice(i + 1)) {
        const apart = a.x + a.w <= b.x || b.x + b.w <= a.x || a.y + a.h <= b.y || b.y + b.h <= a.y
        expect(apart, JSON.stringify([a, b])).toBe(true)
      }
    }
  })

  it('queries only existing metrics and labels, and applies the selected variables', () => {
    const queries = panels.flatMap(({ targets = [] }) => targets)
    for (const { expr, legendFormat } of queries) {
      for (const name of used(expr)) expect(series.has(name), expr).toBe(true)
      for (const [selector] of expr.matchAll(/(?:tsunagi|nodejs|process)_\w+(?:\{[^}]*\})?/g)) {
        expect(selector, expr).toContain('{job=~"$job",instance=~"$instance"')
      }
      const labels = used(expr).flatMap((name) => metrics.get(name.replace(/_(?:bucket|count)$/, ''))?.labels ?? [])
      for (const [, label] of legendFormat.matchAll(/\{\{(\w+)\}\}/g)) {
        expect(['instance', ...labels], `${expr} by ${legendFormat}`).toContain(label)
      }
    }
    const shown = new Set(
      queries.flatMap(({ expr }) => used(expr).map((name) => name.replace(/_(?:bucket|count)$/, ''))),
    )
    const left = [...metrics.keys()].filter((name) => !shown.has(name))
    // The dashboard leaves out these details.
    expect(left).toEqual(['tsunagi_pubsub_retained_bytes', 'tsunagi_store_nodes'])
  })

  it('never aggregates over different stores', () => {
    for (const { expr } of panels.flatMap(({ targets = [] }) => targets))
      expect(expr).not.toMatch(/(max|min|sum)\(tsunagi_store/)
  })

  it('comes with alerting rules that use existing metrics', () => {
    const rules = read('grafana/alerts.yml')
    const names = used(rules)
    expect(names.length).toBeGreaterThan(2)
    for (const name of names) expect(series.has(name), name).toBe(true)
    const alerts = [...rules.matchAll(/- alert: (\w+)\n {8}expr: /g)].map(([, name]) => name)
    expect(new Set(alerts).size).toBe(5)
  })
})

it('exports the earlier of two expiry times with one subject, and counts a database server as a loader', () => {
  const from = {
    certificates: [1000, 2000].map((expires) => ({ subject: '', of: 'own', expires })),
    stores: [{ name: 'postgres', role: 'follower', loader: undefined, capabilities: { loader: false } }],
  }
  const last = (metric: string) =>
    [...(METRIC_ROWS.find(({ name }) => name.includes(metric))?.samples(from as never) ?? [])].at(-1)?.[1]

  expect([last('certificate_expiry'), last('has_loader')]).toEqual([1, 1])
})
