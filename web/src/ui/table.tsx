import type { ComponentChildren } from 'preact'
import { useState } from 'preact/hooks'
import { useParam } from '../route/route.ts'
import { plural } from './format.ts'

export interface Column<Row> {
  /** Used in the URL and as the column heading in exports. */
  readonly id: string
  readonly label: string
  /** Explains a short heading. */
  readonly hint?: string
  readonly numeric?: boolean
  /** Hidden on phones to leave room for the other columns. */
  readonly minor?: boolean
  /** Included only in exports, because another column already displays the value. */
  readonly hidden?: boolean
  readonly cell: (row: Row) => ComponentChildren
  /** The value for sorting and exports; rows without one come last. If absent, the column supports neither. */
  readonly value?: (row: Row) => string | number | null
}

interface TableProps<Row> {
  /** For screen readers. */
  readonly caption: string
  readonly columns: readonly Column<Row>[]
  readonly rows: readonly Row[]
  readonly keyOf: (row: Row) => string
  /** The id of a column, with a leading `-` for descending order. */
  readonly initialSort?: string
  /** The URL parameter that stores the sort order. */
  readonly param?: string
  /** Shown if there are no rows. */
  readonly empty?: ComponentChildren
}

/** The number of rows rendered at first, because updating hundreds of them each second is expensive. */
const INITIAL_ROWS = 100

const collator = new Intl.Collator('en', { numeric: true })

/** A table with sortable columns. The cells of the first column are row headers. */
export function Table<Row>({
  caption,
  columns: all,
  rows,
  keyOf,
  initialSort = '',
  param = 'sort',
  empty,
}: TableProps<Row>) {
  const [sort, setSort] = useParam(param, initialSort)
  const [whole, setWhole] = useState(false)
  const columns = all.filter(({ hidden }) => hidden !== true)
  const sorted = sortRows(rows, columns, sort)
  const shown = whole ? sorted : sorted.slice(0, INITIAL_ROWS)

  if (rows.length === 0 && empty !== undefined) return <>{empty}</>

  return (
    <div class="table-box">
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: a scrollable region must be reachable by keyboard */}
      <section class="table-scroll" aria-label={`${caption}, scrolls sideways`} tabIndex={0}>
        <table>
          <caption class="unseen">{caption}</caption>
          <thead>
            <tr>
              {columns.map((column) => (
                <Heading key={column.id} column={column} sort={sort} onSort={setSort} />
              ))}
            </tr>
          </thead>
          <tbody>
            {shown.map((row) => (
              <tr key={keyOf(row)}>
                {columns.map((column, index) =>
                  index === 0 ? (
                    <th key={column.id} scope="row">
                      {column.cell(row)}
                    </th>
                  ) : (
                    <td key={column.id} class={columnClass(column)}>
                      {column.cell(row)}
                    </td>
                  ),
                )}
              </tr>
            ))}
          </tbody>
        </table>
      </section>
      <div class="table-foot">
        <span>{plural(rows.length, 'row')}</span>
        {shown.length < sorted.length && (
          <button type="button" class="button small" onClick={() => setWhole(true)}>
            Show all {sorted.length}
          </button>
        )}
        <CopyButtons columns={all} rows={sorted} />
      </div>
    </div>
  )
}

function columnClass<Row>({ minor, numeric }: Column<Row>): string {
  return `${numeric === true ? 'number' : ''} ${minor === true ? 'minor' : ''}`
}

interface HeadingProps<Row> {
  readonly column: Column<Row>
  readonly sort: string
  readonly onSort: (sort: string) => void
}

function Heading<Row>({ column, sort, onSort }: HeadingProps<Row>) {
  const { id, label, hint, numeric } = column
  const state = sort === id ? 'ascending' : sort === `-${id}` ? 'descending' : 'none'
  const className = columnClass(column)
  if (column.value === undefined) {
    return (
      <th scope="col" class={className} title={hint}>
        {label}
      </th>
    )
  }

  // The first click on a numeric column shows the highest values first.
  const first = numeric === true ? `-${id}` : id
  const second = numeric === true ? id : `-${id}`
  return (
    <th scope="col" class={className} aria-sort={state}>
      <button type="button" class="sort" title={hint} onClick={() => onSort(sort === first ? second : first)}>
        {label}
        <span class="arrow" aria-hidden="true">
          {state === 'ascending' ? '↑' : state === 'descending' ? '↓' : ''}
        </span>
      </button>
    </th>
  )
}

function sortRows<Row>(rows: readonly Row[], columns: readonly Column<Row>[], sort: string): readonly Row[] {
  const value = columns.find(({ id }) => id === sort.replace(/^-/, ''))?.value
  if (value === undefined) return rows
  const direction = sort.startsWith('-') ? -1 : 1
  return [...rows].sort((left, right) => {
    const a = value(left)
    const b = value(right)
    if (a === null || b === null) return a === b ? 0 : a === null ? 1 : -1
    return direction * (typeof a === 'number' && typeof b === 'number' ? a - b : collator.compare(String(a), String(b)))
  })
}

interface CopyButtonsProps<Row> {
  readonly columns: readonly Column<Row>[]
  readonly rows: readonly Row[]
}

/** Copies a table with its current order and filter, and with plain numbers instead of formatted text. */
export function CopyButtons<Row>({ columns, rows }: CopyButtonsProps<Row>) {
  const [status, setStatus] = useState('')
  const copy = async (text: string) => {
    try {
      await navigator.clipboard.writeText(text)
      setStatus('Copied')
    } catch {
      setStatus('The browser denied access to the clipboard')
    }
    setTimeout(() => setStatus(''), 2_000)
  }

  return (
    <span class="copy">
      <span role="status">{status}</span>
      <button type="button" class="button small" onClick={() => void copy(toCsv(columns, rows))}>
        Copy CSV
      </button>
      <button type="button" class="button small" onClick={() => void copy(toJson(columns, rows))}>
        Copy JSON
      </button>
    </span>
  )
}

function toCsv<Row>(columns: readonly Column<Row>[], rows: readonly Row[]): string {
  const exported = columns.filter(({ value }) => value !== undefined)
  const lines = rows.map((row) => exported.map(({ value }) => csvField(value?.(row) ?? '')).join(','))
  return `${[exported.map(({ id }) => id).join(','), ...lines].join('\r\n')}\r\n`
}

/** Quotes a field as in RFC 4180. Text that a spreadsheet would treat as a formula gets a leading apostrophe. */
function csvField(value: string | number): string {
  if (typeof value === 'number') return String(value)
  const text = /^[=+\-@\t\r]/.test(value) ? `'${value}` : value
  return /[",\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text
}

function toJson<Row>(columns: readonly Column<Row>[], rows: readonly Row[]): string {
  const objects = rows.map((row) =>
    Object.fromEntries(columns.flatMap(({ id, value }) => (value === undefined ? [] : [[id, value(row)]]))),
  )
  return JSON.stringify(objects, null, 2)
}
