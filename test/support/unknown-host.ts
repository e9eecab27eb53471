/** A host name that has no address. Its empty label makes the system's resolver fail without asking any DNS server. */
export const UNKNOWN_HOST = 'no-such-host..invalid'
