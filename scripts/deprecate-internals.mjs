// Marks the `@internal` members of the built declarations as deprecated, so that editors strike them through. Stripping
// them would break programs that use one, and a tag in the source would strike through our own uses.
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'

const dist = fileURLToPath(new URL('../dist', import.meta.url))

for (const name of readdirSync(dist, { recursive: true }).filter((it) => it.endsWith('.d.ts'))) {
  const text = readFileSync(join(dist, name), 'utf8')
  const marked = text.replaceAll(/(?<=\* )@internal(?! @deprecated)/g, "@internal @deprecated For Tsunagi's own use.")
  if (marked !== text) writeFileSync(join(dist, name), marked)
}
