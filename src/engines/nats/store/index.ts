export { type NatsConnectionOptions, NatsError, type NatsErrorReason } from '../connection.ts'
export { type NatsStoreOptions, nats } from './nats.ts'
