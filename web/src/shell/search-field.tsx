import { panelHref, useRoute } from '../route/route.ts'

/** Finds processes, topics, keys and nodes by name. */
export function SearchField() {
  const { panel, params } = useRoute()
  const current = panel === 'search' ? (params.get('filter') ?? '') : ''
  const onSubmit = (event: Event) => {
    event.preventDefault()
    const text = String(new FormData(event.currentTarget as HTMLFormElement).get('text') ?? '').trim()
    location.hash = panelHref('search', undefined, text === '' ? {} : { filter: text })
  }

  return (
    <search>
      <form onSubmit={onSubmit}>
        <input
          key={current}
          class="field"
          type="search"
          name="text"
          aria-label="Search all nodes"
          placeholder="Search all nodes"
          defaultValue={current}
          autocomplete="off"
          spellcheck={false}
        />
      </form>
    </search>
  )
}
