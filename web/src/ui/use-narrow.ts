import { useEffect, useState } from 'preact/hooks'

/** The same breakpoint as in the style sheets. */
const narrow = matchMedia('(max-width: 560px)')

/** Whether the page is shown on a phone, or in a window of that width. */
export function useNarrow(): boolean {
  const [isNarrow, setNarrow] = useState(narrow.matches)
  useEffect(() => {
    const update = () => setNarrow(narrow.matches)
    narrow.addEventListener('change', update)
    return () => narrow.removeEventListener('change', update)
  }, [])
  return isNarrow
}
