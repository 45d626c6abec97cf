-- The checks that precede a client's code; see mod.rs. A line with three dashes begins a part.
-- The code gets only the parts that it needs, without comments, as one line.
--
-- Each call sets two locals first:
--   __codis_context  see context.rs. It begins with a pattern for keys that need no further check,
--                    and is empty if nothing is to be checked.
--   __codis_state    nil, until a key needs more than that pattern
-- `__codis_keys` stands for the declared keys, and `__codis_rules` for `Placement::in_lua`.
-- `__codis_reserved` and `__codis_kept` stand for the lists in `codis_conventions::reserved`.
-- `__codis_key_steps` stands for the list of `key_steps` in text.rs.
--
-- A script creates its functions anew in each call. So there are few, and they share few locals.

--- refusal
-- The error for a name, or nil if the code may use it. The name is that of a key, unless `kind` is:
--   'channel'
--   'select'   it is a database, which is used from now on
--   'in'       the key is in the database `other`
--   'list'     it stands for the keys that match the pattern `other`; the byte 255 is any text
--   'all'      it stands for the keys of all databases
local function __codis_refusal(name, kind, other)
  local state = __codis_state
  if not state then
    local mode, database, slots, rest = __codis_context:match('%z(.)(%d+):()')
    if not mode then return end
    slots, rest = __codis_context:sub(slots, slots + 127), __codis_context:sub(slots + 128)
    state = {
      mode = mode, database = database, slots = slots, rest = rest, known = {},
      context = __codis_context
    }
    for i = 1, #__codis_keys do state.known[__codis_keys[i]] = true end
    __codis_state = state
  end
  if type(name) == 'number' then
    -- Releases format numbers differently, except small integers.
    local text = (name % 1 ~= 0 or math.abs(name) >= 1e6) and redis.pcall('echo', name)
    name = type(text) == 'string' and text or ('%.17g'):format(name)
  end
  if type(name) ~= 'string' or not kind and state.known[name] then return end
  if kind == 'select' then
    state.database, state.known, __codis_context = name, {}, '^[^%s%S]'
    return
  end
  if state.note and state.mode == '~' then
    -- A watched call goes on to look for a name that a rule for the noted one would not cover.
    local space = state.space
    if not space or (not kind or kind == 'channel') and name:sub(1, #space) == space
      and not name:find('{', 1, true) then
      return
    end
  end
  local database = kind == 'in' and tostring(other) or state.database

  local function here(tag)
    if tag ~= state.hashed then
      local crc, xor, shift = -1, bit.bxor, bit.rshift
      local nibbles = {
        0x00000000, 0x1db71064, 0x3b6e20c8, 0x26d930ac, 0x76dc4190, 0x6b6b51f4, 0x4db26158,
        0x5005713c, 0xedb88320, 0xf00f9344, 0xd6d6a3e8, 0xcb61b38c, 0x9b64c2b0, 0x86d3d2d4,
        0xa00ae278, 0xbdbdf21c
      }
      for i = 1, #tag do
        crc = xor(crc, tag:byte(i))
        crc = xor(shift(crc, 4), nibbles[crc % 16 + 1])
        crc = xor(shift(crc, 4), nibbles[crc % 16 + 1])
      end
      local slot = 1023 - crc % 1024
      state.hashed = tag
      state.found = shift(state.slots:byte(shift(slot, 3) + 1), slot % 8) % 2 == 1
    end
    return state.found
  end

  -- A key is where the rule for its whole database says, or else its hash tag, or else the first
  -- other rule. A channel is heard in its own slot, and in those of all rules that match its name.
  local tag, start, is_channel = name:match('^[^{]*{([^}]*)}'), name:byte(), kind == 'channel'
  -- A wildcard before the tag also matches keys that have another hash tag first.
  local is_partial = kind == 'list' and name:find('^[^{]*\255')
  local is_repeated = not kind and tag and tag == state.hashed and not tag:find('%z')
  local rules = state.rules or __codis_rules
  state.rules = rules
  for i = 1, #rules, 4 do
    local is_whole = rules[i] == true
    if tag and not is_whole and not is_channel then break end
    if (is_whole or (rules[i] or start) == start)
      and (is_channel or (rules[i + 1] or database) == database) then
      local placed, count = name:gsub(rules[i + 2], rules[i + 3], 1)
      if count == 1 and not is_channel then
        tag, is_partial, is_repeated = placed, not is_whole, false
        break
      elseif count == 1 and here(placed) then
        return
      end
    end
  end

  -- A pattern may also match keys that their own hash tags put elsewhere. But Dramatiq lists sets
  -- whose names never have braces, so a rule for their prefix is enough.
  local is_glob = kind == 'list'
  local may_have_tags = is_glob and not name:find(':__acks__.', 1, true)
  local what = is_channel and 'channel ' or kind == 'all' and 'any key '
    or may_have_tags and 'some key of ' or 'key '
  if kind == 'all' or is_glob and (not tag or tag:find('\255', 1, true)) then
    if state.slots == ('\255'):rep(128) then return end
  elseif here(tag or name) then
    if not kind then state.known[name] = true end
    -- More keys with this hash tag are likely to follow.
    if is_repeated then __codis_context = '^[^{]*{' .. tag:gsub('%p', '%%%0') .. '}' end
    if not may_have_tags or not is_partial or state.slots == ('\255'):rep(128) then return end
  end

  -- stray.rs reads this text.
  local function quoted(text)
    return '"' .. text:sub(1, 256):gsub('[^ !#-Z%[%]^-~]', function(byte)
      return ('\\x%02x'):format(byte:byte())
    end) .. '"'
  end
  local first = __codis_keys[1]
  local text = 'Script attempted to access a non local key in a cluster node: '
    .. what .. quoted(is_glob and other or name) .. ' in database ' .. database
    .. ' is on another server than ' .. (first and quoted(first) or 'the script')
  -- The code may catch the error, and the call must still fail.
  if state.mode == '!' then
    state.note = state.note or text
    return text
  end
  -- The namespace that all names share so far, as advice.rs finds it.
  local known, space = state.space or first or name, nil
  for _, pattern in ipairs({ '^[^%p]*%p', '^[^:]*:' }) do
    local own = name:match(pattern)
    if own and (known:sub(1, #own) == own or known == own:sub(1, -2)) then space = own end
  end
  state.space = not may_have_tags and not name:find('{', 1, true) and space
  state.note = 'reported: ' .. text
end

--- find
local __codis_find = ('').find

--- key
local function __codis_key(name)
  if name and not __codis_find(name, __codis_context) then
    local text = __codis_refusal(name)
    if text then error(text, 2) end
  end
  return name
end

--- open
local function __codis_open(name, ...)
  local text = name and not __codis_find(name, __codis_context) and __codis_refusal(name)
  if text then error(text, 2) end
  return name, ...
end

--- channel
local function __codis_channel(name, ...)
  local text = name and not __codis_find(name, __codis_context) and __codis_refusal(name, 'channel')
  if text then error(text, 2) end
  return name, ...
end

--- command
-- The error for all keys that match a pattern. `star` is the wildcard of SORT.
local function __codis_glob(glob, star)
  local wild = star or glob:find('[*?[\\]')
  if not wild then return __codis_refusal(glob) end
  local start = glob:sub(1, wild - 1)
  if star then return __codis_refusal(start .. '\255', 'list', glob) end
  -- A hash tag may follow wildcards, as in `*:{user}`. In `-]`, the bracket may only end a range.
  local literal, at, in_class = {}, 1, false
  local last = glob:find('-]', 1, true) or #glob
  while at <= last do
    local char = glob:sub(at, at)
    if char == '\\' then
      at = at + 1
      char = glob:sub(at, at)
    elseif char:find(in_class and '%]' or '[*?[]') then
      char, in_class = '\255', char == '['
    end
    if not in_class then literal[#literal + 1] = char end
    at = at + 1
  end
  start = table.concat(literal):match('^[^{]*{[^}\255]*}') or start
  return __codis_refusal(start .. '\255', 'list', glob)
end

-- By the name of a command as the code spells it: the distance between its keys; 0 for one key.
local __codis_step = {}

-- The error for a whole request.
local function __codis_command(command, name, ...)
  local step = __codis_step[command]
  if step and (step == 0 or ... == nil) and type(name) == 'string' then
    return not __codis_find(name, __codis_context) and __codis_refusal(name)
  end
  if type(command) ~= 'string' or __codis_context == '' then return end
  local spelling = command
  command = command:lower()
  if command == 'flushall' or command == 'swapdb' then return __codis_refusal('*', 'all') end
  if command == 'select' then return __codis_refusal(name, 'select') end
  -- These get no step, because their cursors need more than this check.
  if command == 'hscan' or command == 'sscan' or command == 'zscan' then
    return __codis_refusal(name)
  end
  local words = { ... }
  if command == 'move' and words[1] then
    return __codis_refusal(name) or __codis_refusal(name, 'in', words[1])
  end
  for i = 2, command == 'copy' and #words - 1 or 0 do
    if tostring(words[i]):lower() == 'db' then
      return __codis_refusal(name) or __codis_refusal(words[1], 'in', words[i + 1])
    end
  end
  -- The pattern matches all keys, so the whole database is here.
  if __codis_context:byte(2) == 0 then return end
  if command == 'dbsize' or command == 'randomkey' or command == 'flushdb' then
    return __codis_glob('*')
  end
  if name == nil then return end
  if command == 'keys' then return __codis_glob(tostring(name)) end
  if command == 'scan' or command == 'sort' or command == 'sort_ro' then
    local matched = '*'
    for i = 1, #words - 1 do
      local option, glob = tostring(words[i]):lower(), tostring(words[i + 1])
      if option == 'match' then matched = glob end
      local star = (option == 'by' or option == 'get') and glob:find('*', 1, true)
      local text = star and __codis_glob(glob, star)
      if text then return text end
    end
    if command == 'scan' then return __codis_glob(matched) end
  end
  -- These find their keys by an index or by labels.
  if command:find('^ft%.') and not command:find('^ft%.sug') or command:find('^ts%.m[gr]')
    or command == 'ts.queryindex' then
    return __codis_refusal('\255', 'list', command)
  end
  if command == 'publish' or command == 'spublish' then return __codis_refusal(name, 'channel') end
  local is_near = #words == 0 and type(name) == 'string' and __codis_find(name, __codis_context)
  -- For such a request, the search pays only if the command comes again.
  __codis_step[spelling] = step or false
  if is_near and step == nil then return end
  local steps = __codis_key_steps
  local _, at = __codis_find(steps, ' ' .. command .. '=', 1, true)
  if at then
    local type, find = type, __codis_find
    step = steps:byte(at + 1) - 48
    __codis_step[spelling], words[0] = step, name
    for i = 0, step == 0 and 0 or #words, math.max(step, 1) do
      local key = words[i]
      local text = not (type(key) == 'string' and find(key, __codis_context))
        and __codis_refusal(key)
      if text then return text end
    end
    return
  end
  if is_near then return end
  -- The server says which arguments are keys.
  for _, key in ipairs(redis.pcall('command', 'getkeys', command, name, ...)) do
    local text = not __codis_find(key, __codis_context) and __codis_refusal(key)
    if text then return text end
  end
end

--- request
local function __codis_request(...)
  local text = __codis_command(...)
  if text then error(text, 2) end
  return ...
end

--- function
-- Runs a request whose word `at` is a cursor. The code sees the long form of walk.rs, so an
-- iteration starts again at another process. The tag 1 names none, and holds only in its call.
local function __codis_walk(call, at, ...)
  __codis_refusal()
  local state, words = __codis_state, { ... }
  local tag = state and tonumber(state.context:match('^%Z*%z(%d+)%z'))
  local cursor = tag and tonumber(words[at])
  if not cursor then return call(...) end
  if cursor >= 2 ^ 30 then
    local is_own = state[cursor] or tag > 1 and math.floor(cursor / 2 ^ 32) == tag
    words[at] = is_own and ('%.0f'):format(cursor % 2 ^ 32) or '0'
  end
  local reply = call(unpack(words, 1, select('#', ...)))
  if reply[1] and reply[1] ~= '0' then
    cursor = tag * 2 ^ 32 + reply[1]
    state[cursor], reply[1] = true, ('%.0f'):format(cursor)
  end
  return reply
end

-- Runs a request as if the server had no reserved keys, and never changed.
local function __codis_run(call, ...)
  local command = type((...)) == 'string' and (...):lower()
  if command == 'hscan' or command == 'sscan' or command == 'zscan' then
    return __codis_walk(call, 3, ...)
  end
  if command == 'flushdb' then
    local kept = {}
    for _, key in ipairs({ __codis_kept }) do
      local dump = redis.pcall('dump', key)
      if type(dump) == 'string' then
        kept[#kept + 1] = { key, redis.call('pttl', key), dump }
      elseif dump and redis.pcall('exists', key) == 1 then
        error('FLUSHDB needs DUMP, to keep the reserved keys of Codis: ' .. dump.err, 2)
      end
    end
    local reply = call(...)
    for _, it in ipairs(reply.ok and kept or {}) do
      redis.call('restore', it[1], math.max(it[2], 0), it[3])
    end
    return reply
  end
  local is_list = command == 'keys' or command == 'scan'
  if not is_list and command ~= 'dbsize' and command ~= 'randomkey' then return call(...) end
  local reply = command == 'scan' and __codis_walk(call, 2, ...) or call(...)
  local names, reserved = { __codis_reserved }, {}
  if type(reply) == 'table' and reply.err then return reply end
  for _, key in ipairs(names) do reserved[key] = true end
  if is_list then
    local keys = command == 'keys' and reply or reply[2]
    for i = #keys, 1, -1 do
      if reserved[keys[i]] then table.remove(keys, i) end
    end
    return reply
  end
  local count = tonumber(redis.pcall('exists', unpack(names))) or 0
  if command == 'dbsize' then return reply - count end
  if count == redis.pcall('dbsize') then return reply and false end
  for _ = 1, 10000 do
    if not reserved[reply] then break end
    reply = call(...)
  end
  return reply
end

-- A loop would otherwise create a function for each call.
local __codis_wrappers = {}

local function __codis_function(call)
  local wrapper = __codis_wrappers[call] or function(...)
    local text = __codis_command(...)
    -- Also for redis.pcall: the code must not go on as if the key were missing.
    if text then error(text, 2) end
    if __codis_step[...] then return call(...) end
    return __codis_run(call, ...)
  end
  if call then __codis_wrappers[call] = wrapper end
  return wrapper
end

--- handled
-- For a DEL whose failure the code handles. The code gets the refusal, and its call goes on.
local function __codis_handled(call)
  return function(...)
    local note = __codis_state and __codis_state.note
    local text = __codis_command(...)
    if __codis_state then __codis_state.note = note end
    if text then error(text, 2) end
    return call(...)
  end
end

--- table
local function __codis_table(api)
  local checked = { call = __codis_function(api.call), pcall = __codis_function(api.pcall) }
  for name, value in pairs(api) do checked[name] = checked[name] or value end
  return checked
end

--- end
-- What follows the client's code, whose result is in `result`.
local note = __codis_state and __codis_state.note
-- The proxy would take this error for the server's, and send the call again.
local own = type(result) == 'table' and rawget(result, 'err')
note = note or type(own) == 'string' and own:find('^%-?NOSCRIPT') and ''
if note then return { { ok = '__codis_stray__ ' .. note }, result } end
return result

--- register
-- Registers each function twice: without checks, and as a twin that takes a context. A library
-- has no global but `redis` while it is loaded.
local function __codis_register(register)
  return function(...)
    local about, callback, more = ...
    if callback then about = { function_name = about, callback = callback } end
    local name
    if about then name, callback = about.function_name, about.callback end
    if not name or not callback or more ~= nil then return register(...) end
    -- This fails unless the callback is a function. `type` does not exist yet.
    local _ = ('').dump(callback)
    about.callback = function(keys, args)
      __codis_context, __codis_state = '', nil
      return callback(keys, args)
    end
    register(about)
    about.function_name = '__codis_' .. name
    about.callback = function(keys, args)
      __codis_context, __codis_state, __codis_keys = table.remove(args) or '', nil, {}
      for i = 1, #keys do __codis_keys[i] = keys[i] end
      local result = callback(keys, args)
      __codis_end
    end
    register(about)
    about.function_name, about.callback = name, callback
  end
end
