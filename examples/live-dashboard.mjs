// Makes the Home page of Phoenix LiveDashboard 0.8 work for a Tsunagi node. LiveDashboard calls functions on the
// selected node, and crashes if they do not exist. Copy this file into your service, then call
// `exposeLiveDashboard(node)`.
import { atom, charlist, tuple } from 'tsunagi'

/** @param {import('tsunagi').TsunagiNode} node */
export function exposeLiveDashboard(node) {
  const usage = () => {
    const { heapUsed, rss } = process.memoryUsage()
    const none = { atom: 0, binary: 0, code: 0, ets: 0 }
    return {
      atoms: 0,
      ports: 0,
      processes: node.counts.processes,
      io: tuple(0, 0),
      uptime: Math.round(process.uptime() * 1000),
      memory: { ...none, total: rss, process: heapUsed, other: rss - heapUsed },
      total_run_queue: 0,
      cpu_run_queue: 0,
    }
  }

  node.expose('code', { is_loaded: (_module) => tuple(atom('file'), charlist('tsunagi')) })
  node.expose('Elixir.Phoenix.LiveDashboard.SystemInfo', {
    // `dashboard_running?` keeps LiveDashboard from sending its own module.
    capabilities_callback: (_requirements) => ({
      system_info: null,
      'dashboard_running?': true,
      applications: [],
      modules: [],
      processes: [],
    }),
    info_callback: (_keys, _app) => ({
      system_info: {
        banner: `Node.js ${process.version}`,
        elixir_version: 'None',
        phoenix_version: 'None',
        app_version: 'None',
        system_architecture: process.arch,
      },
      system_limits: { atoms: 1, ports: 1, processes: 1_000_000 },
      system_usage: usage(),
      environment: [],
    }),
    usage_callback: usage,
  })
}
