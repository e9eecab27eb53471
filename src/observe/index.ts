export type {
  CallMessage,
  CallSpan,
  CallTracer,
  TraceCarrier,
  TracedCall,
  Tracing,
} from '../erlang/process/call-trace.ts'
export { type ObservatoryOptions, openObservatory } from './cluster-observatory.ts'
export { mountDashboard } from './dashboard.ts'
export type { Dashboard, MountedDashboard } from './http/dashboard.ts'
export type { DashboardAccess, DashboardOptions, MountOptions, OpenEndpoint } from './http/dashboard-options.ts'
export { type OpenTelemetryOptions, openTelemetry } from './open-telemetry.ts'
export type { ObservedNode } from './report/observed-node.ts'
export type {
  Action,
  ActionResult,
  Observatory,
  Page,
  PageOf,
  PageQuery,
  SearchHit,
  TailMessage,
  Update,
} from './schema/observatory.ts'
export type { Level, Notice, Problem, ProblemKind, SectionName, Verdict, View } from './schema/view.ts'
