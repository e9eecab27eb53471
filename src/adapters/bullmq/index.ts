export { createTsunagiBackend, type TsunagiBackend } from './backend.ts'
export type { ClusterConnection, QueuesConnection, TsunagiConnection } from './connection.ts'
export type { QueueStoreOptions } from './queue-client.ts'
