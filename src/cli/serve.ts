import { serveModules } from '../elixir/serve/serve-modules.ts'

/** Implements `tsunagi serve`. */
export async function serve(folder: string): Promise<void> {
  await serveModules(folder)
  // Exit explicitly, because the served functions may have left timers or connections open.
  process.exit()
}
