import { useParam } from '../route/route.ts'

interface FilterFieldProps {
  readonly label: string
  readonly param?: string
}

/** A filter that is stored in the URL. The `/` key focuses the first filter in a panel. */
export function FilterField({ label, param = 'filter' }: FilterFieldProps) {
  const [filter, setFilter] = useParam(param)
  return (
    <input
      class="field"
      type="search"
      aria-label={label}
      placeholder={label}
      value={filter}
      autocomplete="off"
      spellcheck={false}
      onInput={(event) => setFilter(event.currentTarget.value)}
    />
  )
}

/** Whether any of the strings contains the filter, ignoring case. */
export function matches(filter: string, ...texts: readonly (string | null | undefined)[]): boolean {
  const wanted = filter.trim().toLowerCase()
  return wanted === '' || texts.some((text) => text?.toLowerCase().includes(wanted) === true)
}
