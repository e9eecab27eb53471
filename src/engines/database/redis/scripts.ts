// The Lua scripts of the Redis driver. `KEYS[1]` is a store's main hash, and its other keys share that name's hash tag.
//
// A store's keys start with `tsunagi:{NAME}`. A record is four big-endian doubles (version, stale time, expiry time and
// owner, with 0 for none), followed by the value.
//
//   (no suffix)            hash         `format`, `id`, `version`, and `live:`, `commit:` and `channel:` for each session.
//                                       On a cluster, also `keys` and `lostAt`
//   :entries               hash         the record of each key
//   :keys, :expiries       sorted set   the keys, by name and by expiry time
//   :changes               sorted set   by version: a 32-bit ordinal, a 32-bit key length, the key and its record
//   :sessions, :watches    hash         each session's state and prefixes, in MessagePack
//   :owned:SESSION         set          the session's ephemeral keys
//   :touch                              written and deleted in one script, so that `WAIT` has a write to wait for
//   :absent                             never exists. On a cluster, each script declares it, so that a migrating slot
//                                       rejects the script before it starts
//
// A session's channel is `tsunagi:wake:UUID` on a single server. On a cluster, it is `tsunagi:{NAME}:wake:UUID:sharded`,
// which is in the store's slot and needs `SPUBLISH`.

import { NODE_PREFIX, PAGE_BYTES, PAGE_ROWS, REFUSED, SESSION_RETENTION_MS, SHARED_PREFIXES } from '../driver.ts'

/** Takes the place of `Op.begin` in a command that a full server must skip. */
export const BEGIN_SKIPPED = 's'

/** Ends the name of a channel on a cluster, where a plain `PUBLISH` would be sent to every server. */
export const SHARDED_SUFFIX = ':sharded'

const luaString = (text: string): string => `'${text.replaceAll('\0', '\\000')}'`

/** Compares a stored session with the last heartbeat and the cursor of its node. */
const IS_BEHIND = `
local function isBehind(own, heartbeat, cursor)
  local version = string.format('%d', cursor)
  return own.serial < heartbeat
    or (cursor > own.cursor and redis.call('ZCOUNT', KEYS[1] .. ':changes', version, version) == 0)
end`

/** The log is read in small chunks, because Redis copies each row into the script, and rows can be large. */
const CHUNK_ROWS = 16

/** Reads a page of the log. The arguments from `first` on are the acknowledged heartbeat, the cursor and the prefixes. */
const READ_LOG = `${IS_BEHIND}
local function readLog(first)
  local log, stored = KEYS[1] .. ':changes', redis.call('HGET', KEYS[1] .. ':sessions', ARGV[1])
  local own, cursor = stored and cmsgpack.unpack(stored), tonumber(ARGV[first + 1])
  if not own or own.joined ~= tonumber(ARGV[2]) or isBehind(own, tonumber(ARGV[first]), cursor) then return false end

  local start, rows, count, bytes = redis.call('ZCOUNT', log, '-inf', ARGV[first + 1]), {}, 0, 0
  repeat
    local chunk = redis.call('ZRANGE', log, start + count, start + count + ${CHUNK_ROWS - 1})
    for _, row in ipairs(chunk) do
      local keyBytes = struct.unpack('>I4', row, 5)
      local version = struct.unpack('>d', row, 9 + keyBytes)
      if version ~= cursor and (count >= ${PAGE_ROWS} or bytes >= ${PAGE_BYTES}) then
        return { rows, string.format('%d', cursor), 1 }
      end

      cursor, count, bytes = version, count + 1, bytes + #row
      for i = first + 2, #ARGV do
        if #ARGV[i] <= keyBytes and string.sub(row, 9, 8 + #ARGV[i]) == ARGV[i] then
          rows[#rows + 1] = row
          break
        end
      end
    end
  until #chunk < ${CHUNK_ROWS}
  return { rows, string.format('%d', cursor), 0 }
end`

const COMMON = `
local meta = KEYS[1]
local entries = meta .. ':entries'
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)

-- A record is a version, two timestamps and an owner, with 0 for none, followed by the value.
local HEADER, HEADER_BYTES = '>dddd', 32
local function decimal(number) return string.format('%d', number) end
local function isLive(expiresAt) return expiresAt == 0 or expiresAt > now end`

const WRITING = `${COMMON}
local index, expiries, log = meta .. ':keys', meta .. ':expiries', meta .. ':changes'
local sessions, watches = meta .. ':sessions', meta .. ':watches'
local session = ARGV[1]
local version, watchers, woken, wakesAll, ordinal = 0, {}, {}, false, 0

-- A restart or a failover can rewind the counter, so versions never fall behind the time in microseconds.
local function load(counter)
  version = math.max(tonumber(counter) or 0, now * 1000)
  local fields = redis.call('HGETALL', watches)
  for i = 1, #fields, 2 do watchers[fields[i]] = cmsgpack.unpack(fields[i + 1]) end
end

local function matches(key, prefixes)
  for _, prefix in ipairs(prefixes) do
    if string.sub(key, 1, #prefix) == prefix then return true end
  end
end

local function logChange(key, record)
  local isLogged = string.byte(key) == 0 and matches(key, {${SHARED_PREFIXES.map(luaString)}})
  wakesAll = wakesAll or isLogged
  for id, prefixes in pairs(watchers) do
    if matches(key, prefixes) then woken[id], isLogged = true, true end
  end
  if not isLogged then return end
  ordinal = ordinal + 1
  redis.call('ZADD', log, decimal(version), struct.pack('>I4I4', ordinal, #key) .. key .. record)
end

-- Returns the sessions that have no channel, or to whose channel this user may not publish.
local function notify()
  local pollers = {}
  if ordinal == 0 then return pollers end
  for _, id in ipairs(redis.call('HKEYS', sessions)) do
    local channel = id ~= session and (wakesAll or woken[id]) and redis.call('HGET', meta, 'channel:' .. id)
    if channel then
      local publish = string.find(channel, '${SHARDED_SUFFIX}$') and 'SPUBLISH' or 'PUBLISH'
      if channel == '' or type(redis.pcall(publish, channel, id)) == 'table' then pollers[#pollers + 1] = id end
    end
  end
  return pollers
end

local function read(key)
  local record = redis.call('HGET', entries, key)
  if not record then return nil end
  local version, staleAt, expiresAt, owner = struct.unpack(HEADER, record)
  return { record = record, version = version, staleAt = staleAt, expiresAt = expiresAt, owner = owner }
end

local function remove(key, old)
  redis.call('HDEL', entries, key)
  redis.call('ZREM', index, key)
  if old.expiresAt > 0 then redis.call('ZREM', expiries, key) end
  if old.owner > 0 then redis.call('SREM', meta .. ':owned:' .. decimal(old.owner), key) end
  logChange(key, struct.pack(HEADER, version, 0, isLive(old.expiresAt) and 0 or old.expiresAt, 0))
end`

/**
 * Arguments: the session, its `joined`, the commit's serial, the packed steps, the acknowledged commit, and optionally
 * those of `readLog`. Returns the results, alone or followed by the page and the sessions that could not be woken.
 */
const COMMIT_BODY = `${WRITING}${READ_LOG}
local function write(key, old, value, staleAt, expiresAt, owner)
  local record = struct.pack(HEADER, version, staleAt, expiresAt, owner) .. value
  redis.call('HSET', entries, key, record)
  if not old then redis.call('ZADD', index, '0', key) end

  local oldExpiry, oldOwner = old and old.expiresAt or 0, old and old.owner or 0
  if expiresAt ~= oldExpiry then
    if expiresAt > 0 then redis.call('ZADD', expiries, decimal(expiresAt), key) else redis.call('ZREM', expiries, key) end
  end
  if owner ~= oldOwner then
    if oldOwner > 0 then redis.call('SREM', meta .. ':owned:' .. decimal(oldOwner), key) end
    if owner > 0 then redis.call('SADD', meta .. ':owned:' .. decimal(owner), key) end
  end
  logChange(key, record)
end

local function run(op, key, value, number, ttl, stale, isEphemeral)
  local old = read(key)
  local live = old and isLive(old.expiresAt) and old
  if op == 'c' then
    if (number == 0 and not live) or (old and old.version == number) then return '' end
    return live and decimal(old.version) or '0', true
  elseif op == 'd' then
    if old then remove(key, old) end
    return live and '1' or ''
  end

  local staleAt, expiresAt, owner, result = 0, 0, isEphemeral == 1 and tonumber(session) or 0, ''
  if ttl >= 0 then staleAt, expiresAt = now + ttl, now + ttl + stale end
  if live and op ~= 'p' then
    if op == 'v' then value = string.sub(old.record, HEADER_BYTES + 1)
    elseif op == 'e' or old.expiresAt > 0 then staleAt, expiresAt = old.staleAt, old.expiresAt end
    if op ~= 'a' then owner = old.owner end
  end
  if op == 'a' then
    local current = not live and 0 or tonumber(string.sub(old.record, HEADER_BYTES + 1))
    if not current or math.abs(current + number) > ${Number.MAX_SAFE_INTEGER} then return '' end
    value = decimal(current + number)
    result = value .. ':' .. (expiresAt > 0 and decimal(expiresAt) or '')
  end
  write(key, old, value, staleAt, expiresAt, owner)
  return result
end

local state = redis.call('HMGET', meta, 'version', 'live:' .. session, 'commit:' .. session)
if state[2] ~= ARGV[2] then return false end
local lastSerial, lastResults = string.match(state[3] or '0 ', '^(%d+) (.*)$')
if lastSerial == ARGV[3] then return lastResults end
if tonumber(lastSerial) > tonumber(ARGV[3]) or tonumber(lastSerial) < tonumber(ARGV[5]) then return false end
load(state[1])

local steps, offset, results, isSkipped = ARGV[4], 1, {}, false
while offset <= #steps do
  local result, kind = '', string.sub(steps, offset, offset)
  if kind == 'b' then
    version, isSkipped, offset = version + 1, false, offset + 1
    result = decimal(version)
  elseif kind == '${BEGIN_SKIPPED}' then
    result, isSkipped, offset = '${REFUSED}it has reached maxmemory (OOM)', true, offset + 1
  else
    local op, isEphemeral, number, ttl, stale, keyBytes, valueBytes, start = struct.unpack('>c1BdddI4I4', steps, offset)
    offset = start + keyBytes + valueBytes
    if not isSkipped then
      local key, value = string.sub(steps, start, start + keyBytes - 1), string.sub(steps, start + keyBytes, offset - 1)
      result, isSkipped = run(op, key, value, number, ttl, stale, isEphemeral)
    end
  end
  results[#results + 1] = result
end

local joined = table.concat(results, ',')
redis.call('HSET', meta, 'version', decimal(version), 'commit:' .. session, ARGV[3] .. ' ' .. joined)
local pollers, page = notify(), false
if ARGV[6] then
  local isRead, reply = pcall(readLog, 6)
  page = isRead and reply
end
return (page or #pollers > 0) and { joined, page, pollers } or joined`

/** Arguments: the session, the request as JSON, and the prefixes. Returns 0 after a rewind, or an error's message. */
const HEARTBEAT_BODY = `${WRITING}${IS_BEHIND}
local request = cjson.decode(ARGV[2])
redis.call('HSETNX', meta, 'format', request.format)
local format = redis.call('HGET', meta, 'format')
if format ~= request.format then
  return 'the store has format ' .. format .. ': upgrade Tsunagi on this node'
end
redis.call('HSETNX', meta, 'id', request.newStoreId)
load(math.max(tonumber(redis.call('HGET', meta, 'version')) or 0, request.floor))
version = version + 1

local stored = redis.call('HGET', sessions, session)
local own = stored and cmsgpack.unpack(stored) or { joined = version, subscribed = version, cursor = version, serial = 0 }
if own.serial >= request.serial then return 'TRYAGAIN the heartbeat was overtaken' end

if stored and request.joined > 0 then
  local lastCommit = tonumber(string.match(redis.call('HGET', meta, 'commit:' .. session) or '0', '^%d+'))
  if lastCommit < request.commit or isBehind(own, request.heartbeat, request.cursor) then return 0 end
  if own.joined <= tonumber(redis.call('HGET', meta, 'lostAt') or 0) then return 0 end
  -- A deletion by pattern can remove the values or their index and leave the sessions.
  local node = ${luaString(NODE_PREFIX)} .. session
  local isIntact = read(node) and redis.call('ZSCORE', index, node)
  -- Only the session's expiry removes its node's key. The set of owned keys may be gone too, so the session remembers.
  local wasListed = (own.isLive and own.isListed) or redis.call('SISMEMBER', meta .. ':owned:' .. session, node) == 1
  if wasListed and not isIntact then return 0 end
  own.isListed = wasListed
end

local prefixes = #ARGV > 2 and cmsgpack.pack({ unpack(ARGV, 3) })
if prefixes ~= redis.call('HGET', watches, session) then
  own.subscribed = version
  if prefixes then redis.call('HSET', watches, session, prefixes) else redis.call('HDEL', watches, session) end
  load(version)
end
own.serial, own.deadline, own.isLive = request.serial, now + request.leaseMs, true
own.cursor = math.max(own.cursor, math.min(request.cursor, version))
redis.call('HSET', sessions, session, cmsgpack.pack(own))
redis.call('HSET', meta, 'live:' .. session, decimal(own.joined), 'channel:' .. session, request.channel)

local function forget(id)
  redis.call('HDEL', sessions, id)
  redis.call('HDEL', watches, id)
  redis.call('HDEL', meta, 'commit:' .. id, 'channel:' .. id)
end

version = version + 1
local oldestCursor, fields = version, redis.call('HGETALL', sessions)
for i = 1, #fields, 2 do
  local id, other = fields[i], cmsgpack.unpack(fields[i + 1])
  if other.deadline <= now then
    for _, key in ipairs(redis.call('SMEMBERS', meta .. ':owned:' .. id)) do
      remove(key, read(key) or { expiresAt = 0, owner = tonumber(id) })
    end
    redis.call('HDEL', meta, 'live:' .. id)
    if other.isLive and id ~= session then
      other.isLive, other.deadline = false, now + ${SESSION_RETENTION_MS}
      redis.call('HSET', sessions, id, cmsgpack.pack(other))
    else
      forget(id)
    end
  end
  if other.deadline > now then oldestCursor = math.min(oldestCursor, other.cursor) end
end

local expired = redis.call('ZRANGE', expiries, '-inf', decimal(now), 'BYSCORE', 'LIMIT', 0, ${PAGE_ROWS})
for _, key in ipairs(expired) do
  local old = read(key) or { expiresAt = now, owner = 0 }
  if isLive(old.expiresAt) then redis.call('ZREM', expiries, key) else remove(key, old) end
end
redis.call('ZREMRANGEBYSCORE', log, '-inf', decimal(oldestCursor))
redis.call('HSET', meta, 'version', decimal(version))
notify()
local last = redis.call('ZRANGE', log, -1, -1, 'WITHSCORES')[2] or 0
return { redis.call('HGET', meta, 'id'), decimal(own.joined), decimal(own.subscribed), decimal(now), #expired, last }`

const FIND_RESTRICTION = `
-- Some hosted servers restrict scripts, and their errors do not say what they have rejected.
local function findRestriction(key)
  local reply = redis.pcall('TIME')
  if reply.err then return 'it does not let scripts call TIME: ' .. reply.err end
  reply = redis.pcall('EXISTS', key .. ':entries')
  if type(reply) == 'table' then
    return 'it does not let scripts use undeclared keys, such as ' .. key .. ':entries: ' .. reply.err
  end
end`

/**
 * Runs one heartbeat for each list of arguments, which is preceded by its length. `KEYS` has the stores in that order.
 * If the server has replicas, `INFO replication` follows the replies, so that looking for new ones takes no request.
 */
const HEARTBEATS = `#!lua flags=allow-oom
local function heartbeat(KEYS, ARGV) ${HEARTBEAT_BODY}
end
${FIND_RESTRICTION}

local replies, offset = {}, 1
for i, key in ipairs(KEYS) do
  if offset > #ARGV then break end
  local last = offset + tonumber(ARGV[offset])
  local isDone, reply = pcall(heartbeat, { key }, { unpack(ARGV, offset + 1, last) })
  if not isDone then reply = findRestriction(key) or reply end
  replies[i], offset = type(reply) == 'table' and reply.err or reply, last + 1
end

local info = redis.pcall('INFO', 'replication')
if type(info) == 'string' and string.find(info, 'slave0:', 1, true) then replies[#replies + 1] = info end
return replies`

/** Sends the replicas a write that leaves nothing behind. It skips the append-only file, and so the primary's fsync. */
const TOUCH = `#!lua flags=allow-oom
redis.set_repl(redis.REPL_REPLICA)
redis.call('SET', KEYS[1] .. ':touch', '')
return redis.call('DEL', KEYS[1] .. ':touch')`

const READING = `${COMMON}
local function liveRecord(key)
  local record = redis.call('HGET', entries, key)
  return record and isLive(struct.unpack('>d', record, 17)) and record
end`

const READ_ONLY = `#!lua flags=no-writes${READING}`

/** Arguments: the keys. Returns the records of as many as fit in a page. */
const GET = `${READ_ONLY}
local records, bytes = {}, 0
for i, key in ipairs(ARGV) do
  records[i] = liveRecord(key)
  bytes = bytes + #(records[i] or '')
  if bytes > ${PAGE_BYTES} then break end
end
return records`

/**
 * Arguments: the size of the largest value to include, the bytes after which the page ends, then the `ZRANGE` arguments.
 * Returns each key with its record and size; an expired key has no record.
 */
const SCAN_BODY = `${READING}
local rows, bytes = {}, 0
for i, key in ipairs(redis.call('ZRANGE', meta .. ':keys', unpack(ARGV, 3))) do
  local record = liveRecord(key) or ''
  local size = #record - HEADER_BYTES
  rows[i] = { key, size <= tonumber(ARGV[1]) and record or string.sub(record, 1, HEADER_BYTES), size }
  bytes = bytes + #record
  if bytes > tonumber(ARGV[2]) then break end
end
return rows`

/** A store's first request is a scan, so that is where a restricted server fails. */
const SCAN = `#!lua flags=no-writes${FIND_RESTRICTION}
local isDone, reply = pcall(function() ${SCAN_BODY}
end)
if isDone then return reply end
local restriction = findRestriction(KEYS[1])
return redis.error_reply(restriction and 'ERR ' .. restriction or reply.err or reply)`

const LIVE_SESSIONS = `${READ_ONLY}
local ids, fields = {}, redis.call('HGETALL', meta .. ':sessions')
for i = 1, #fields, 2 do
  local session = cmsgpack.unpack(fields[i + 1])
  if session.isLive and session.deadline > now then ids[#ids + 1] = fields[i] end
end
return ids`

/** Arguments: the session, its `joined`, its acknowledged commit, and those of `readLog`. */
const CHANGES = `#!lua flags=no-writes${READ_LOG}
local lastCommit = string.match(redis.call('HGET', KEYS[1], 'commit:' .. ARGV[1]) or '0', '^%d+')
return tonumber(lastCommit) >= tonumber(ARGV[3]) and readLog(4)`

/**
 * Redis never rolls a script back, so a script with a shebang is refused as a whole if the server is out of memory.
 * `commitWhenFull` runs even then, so that locks and deletions keep working.
 */
export const SCRIPTS = {
  commit: `#!lua\n${COMMIT_BODY}`,
  commitWhenFull: `#!lua flags=allow-oom\n${COMMIT_BODY}`,
  heartbeats: HEARTBEATS,
  get: GET,
  scan: SCAN,
  liveSessions: LIVE_SESSIONS,
  changes: CHANGES,
  touch: TOUCH,
}

/** The reply of a script that has not started, because the store has fewer keys than after its last write. */
export const KEYS_MISSING = 'TRYAGAIN some keys of the store are missing'

/** Keys only leave a shard during a migration, so their number shows whether all are there. */
const COUNT_KEYS = `
local function countKeys()
  local meta = KEYS[1]
  local names = redis.call('HKEYS', meta .. ':sessions')
  for i, id in ipairs(names) do names[i] = meta .. ':owned:' .. id end
  return redis.call('EXISTS', meta .. ':entries', meta .. ':keys', meta .. ':expiries', meta .. ':changes',
    meta .. ':sessions', meta .. ':watches', unpack(names))
end
local expectedKeys = tonumber(redis.call('HGET', KEYS[1], 'keys'))`

/** Makes a script run only on a whole store. A store without a count may be new, or its main hash may have moved. */
function requiringAllKeys(script: string): string {
  const [shebang = '', ...body] = script.split('\n')
  const recount =
    "local count = countKeys()\nif count ~= expectedKeys then redis.call('HSET', KEYS[1], 'keys', count) end"
  return `${shebang}${COUNT_KEYS}
if not expectedKeys or countKeys() < expectedKeys then return redis.error_reply('${KEYS_MISSING}') end
local reply = (function() ${body.join('\n')}
end)()
${shebang.includes('no-writes') ? '' : recount}
return reply`
}

/** Accepts a store as it is, once no other shard has its keys. Any that are missing are lost, which rewinds all sessions. */
const ADOPT = `#!lua flags=allow-oom${FIND_RESTRICTION}
local restriction = findRestriction(KEYS[1])
if restriction then return redis.error_reply('ERR ' .. restriction) end
${COUNT_KEYS}
local count = countKeys()
if count < (expectedKeys or 0) then redis.call('HSET', KEYS[1], 'lostAt', redis.call('HGET', KEYS[1], 'version')) end
if count ~= expectedKeys then redis.call('HSET', KEYS[1], 'keys', count) end`

/** The scripts for a cluster, where a primary can have only a part of a store. See `split-store.ts`. */
export const CLUSTER_SCRIPTS = {
  ...Object.fromEntries(Object.entries(SCRIPTS).map(([name, script]) => [name, requiringAllKeys(script)])),
  touch: TOUCH,
  adopt: ADOPT,
}
