import { readFileSync } from 'node:fs'

/**
 * The worker threads' JavaScript source, as strings, because file paths would break if a bundler moved this module. The
 * build replaces this file with one that embeds the strings (`scripts/bundle.mjs`). When running from source, they are
 * read from `dist`.
 */
export const threadPrograms = {
  get epmd(): string {
    return read('epmd')
  },
  get functions(): string {
    return read('functions')
  },
  get exitNotice(): string {
    return read('exitNotice')
  },
}

function read(name: string): string {
  return readFileSync(new URL(`../../dist/threads/${name}.js`, import.meta.url), 'utf8')
}
