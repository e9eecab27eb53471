/** Imports a module and starts a first node with it, in a fresh process. */
import { pathToFileURL } from 'node:url'
import { serveCommands } from '../harness/serve-commands.mjs'

/** @type {any} */
let imported

await serveCommands({
  async import(name) {
    const begin = performance.now()
    imported = await import(name.startsWith('/') ? pathToFileURL(name).href : name)
    return { ms: performance.now() - begin }
  },
  async start(name, epmdPort) {
    const begin = performance.now()
    await imported.startNode({ name, cookie: 'import', epmd: { port: Number(epmdPort) } })
    return { ms: performance.now() - begin }
  },
})
