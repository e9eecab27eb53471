import { fileURLToPath } from 'node:url'
import { defineConfig } from 'vite'
import { fakeServer } from './dev/fake-server.ts'

// The page must work under any path, so all its URLs are relative. Nothing is inlined, because its content
// security policy is `script-src 'self'; style-src 'self'`.
export default defineConfig(({ mode }) => ({
  root: fileURLToPath(new URL('.', import.meta.url)),
  base: './',
  publicDir: false,
  oxc: { jsx: { runtime: 'automatic', importSource: 'preact' } },
  plugins: [
    fakeServer(),
    // The website shows the page without a server.
    mode === 'demo' && {
      name: 'demo',
      transformIndexHtml: {
        order: 'pre',
        handler: () => [{ tag: 'script', attrs: { type: 'module', src: './dev/demo.ts' } }],
      },
    },
  ],
  build: {
    outDir: fileURLToPath(new URL(mode === 'demo' ? '../docs/public/demo' : '../dist/web', import.meta.url)),
    emptyOutDir: true,
    target: 'es2022',
    assetsInlineLimit: 0,
    modulePreload: { polyfill: false },
    reportCompressedSize: false,
    // On a busy machine, this check prints profiling advice.
    rolldownOptions: { checks: { bundlerTimings: false } },
  },
}))
