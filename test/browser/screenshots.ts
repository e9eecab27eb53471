/**
 * Takes screenshots of a running cluster. Run `npm run build` first. `npm run screenshots` updates the images in the
 * documentation. `npm run screenshots -- FOLDER` captures every panel in both themes and on a phone, for reviewing a
 * change. Requires Chromium, Erlang and Elixir, and looks best with the Inter and JetBrains Mono fonts. If pngquant is
 * installed, it is used to shrink the files.
 */
import { execFileSync } from 'node:child_process'
import { mkdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { hostRelease } from '../support/releases.ts'
import { hasTool } from '../support/tools.ts'
import { DashboardCluster } from './dashboard-cluster.ts'
import { launchBrowser, PANELS, PHONE, TOKEN, WIDE } from './viewer.ts'

const [, , folder] = process.argv
/** Gives the charts time to fill. */
const WARM_UP_MS = folder === undefined ? 420_000 : 20_000
/** Gives animations time to finish. */
const ANIMATION_SETTLE_MS = 2_500

const SCREENS = {
  light: { viewport: WIDE, colorScheme: 'light' },
  dark: { viewport: WIDE, colorScheme: 'dark' },
  phone: { viewport: PHONE, isMobile: true, hasTouch: true, colorScheme: 'dark' },
} as const

async function pause(milliseconds: number): Promise<void> {
  await new Promise((resolve) => setTimeout(resolve, milliseconds))
}

async function take(file: string, screen: keyof typeof SCREENS, hash = ''): Promise<void> {
  const page = await browser.newPage({ ...SCREENS[screen], deviceScaleFactor: 2, reducedMotion: 'reduce' })
  await page.setExtraHTTPHeaders({ authorization: `Bearer ${TOKEN}` })
  await page.goto(`${stage.url('aki')}#/${hash}`)
  await pause(ANIMATION_SETTLE_MS)
  await page.screenshot({ path: file })
  await page.close()
  // 256 colors are enough for this page, and reduce the size to a third.
  if (hasTool('pngquant'))
    execFileSync('pngquant', ['--force', '--ext', '.png', '--quality', '80-100', '--strip', file])
  process.stdout.write(`${file} ${Math.round(statSync(file).size / 1000)} kB\n`)
}

const release = hostRelease()
if (release?.elixir === undefined) throw new Error('there is no Elixir on this machine: run scripts/otp-setup.sh')
await using stage = await DashboardCluster.open({
  members: ['aki', 'haru', 'natsu', 'fuyu'],
  dashboards: { aki: { token: TOKEN } },
  texts: [],
  visible: ['fuyu'],
  loads: [
    { from: 'haru', to: 'natsu', bytes: 60_000 },
    { from: 'fuyu', to: 'aki', bytes: 4_000 },
  ],
})
await stage.join('elixir', 'sakura', release)
await stage.join('erlang', 'kaze', release)
await pause(WARM_UP_MS / 2)
await stage.stop('haru')
await stage.start('haru')
await pause(WARM_UP_MS / 2)

const browser = await launchBrowser()
if (folder === undefined) {
  const images = fileURLToPath(new URL('../../docs/images/', import.meta.url))
  await take(`${images}dashboard.png`, 'light')
  // The view that an on-call engineer sees during an incident.
  await stage.kill('haru')
  await pause(10_000)
  await take(`${images}problems.png`, 'light')
} else {
  mkdirSync(folder, { recursive: true })
  for (const panel of [...PANELS, 'nodes/natsu%40127.0.0.1']) {
    for (const screen of ['light', 'dark', 'phone'] as const) {
      await take(join(folder, `${panel.split('%')[0]?.replace('/', '-') || 'overview'}-${screen}.png`), screen, panel)
    }
  }
}
await browser.close()
