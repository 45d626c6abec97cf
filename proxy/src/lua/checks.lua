-- The checks that precede a client's script; see mod.rs. A line with three dashes begins a part.
-- A script gets only the parts that it needs, without comments, as one line.
-- `__codis_rules()` returns the placement rules: see `Placement::in_lua`.

--- refusal
local __codis_known, __codis_refusal, __codis_end = {}
do
  local slots, known, first = table.remove(ARGV), __codis_known, KEYS[1]
  -- The database, the rules, the tag that was hashed last with the result, and the first finding.
  local database, rules, hashed, found, note
  -- Most scripts compute keys that begin like their first one. Those need no hashing.
  local shared = slots:byte(130)
  local prefix = shared < 255 and first and first:sub(1, shared)
  for i = 1, #KEYS do known[KEYS[i]] = true end

  -- The error for a key or a channel, or nil if the script may use it. `selected` is a database.
  -- With `glob`, the name stands for all keys that match it, and its last byte for their ends.
  -- A script that `lists` such keys is only reported, because Redis Cluster allows that too.
  __codis_refusal = function(name, channel, selected, glob, lists)
    if selected then
      database, prefix = tostring(selected), nil
      for key in pairs(known) do known[key] = nil end
    end
    if type(name) == 'number' then name = ('%.17g'):format(name) end
    if type(name) ~= 'string' or note and slots:byte(129) ~= 33 then return end
    if name:sub(1, shared) == prefix and not name:find('{', shared + 1, true) then return end
    database, rules = database or slots:sub(131), rules or __codis_rules()

    local function here(tag)
      if tag ~= hashed then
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
        hashed, found = tag, shift(slots:byte(shift(slot, 3) + 1), slot % 8) % 2 == 1
      end
      return found
    end

    -- A key is where its hash tag or the first rule says. A channel is heard in its own slot, and
    -- in those of all rules that match its name.
    local tag, start = name:match('^[^{]*{([^}]*)}'), name:byte()
    for i = 1, (channel or not tag) and #rules or 0, 4 do
      if (rules[i] or start) == start and (channel or (rules[i + 1] or database) == database) then
        local placed, count = name:gsub(rules[i + 2], rules[i + 3], 1)
        if count == 1 and not channel then
          tag = placed
          break
        elseif count == 1 and here(placed) then
          return
        end
      end
    end
    if glob and (not tag or tag:find('\255', 1, true)) then
      if slots:sub(1, 128) == ('\255'):rep(128) then return end
    elseif here(tag or name) then
      if not channel then known[name] = true end
      return
    end

    -- stray.rs reads this text.
    local function quoted(text)
      return '"' .. text:sub(1, 256):gsub('[^ !#-Z%[%]^-~]', function(byte)
        return ('\\x%02x'):format(byte:byte())
      end) .. '"'
    end
    local text = 'Script attempted to access a non local key in a cluster node: '
      .. (channel and 'channel ' or lists and 'part of ' or 'key ') .. quoted(glob or name)
      .. ' in database ' .. database
      .. ' is on another server than ' .. (first and quoted(first) or 'the script')
    -- The script may catch the error, and the operator must still hear of it.
    note = note or text
    if slots:byte(129) == 33 and not lists then return text end
  end

  __codis_end = function(result)
    if note then return { { ok = '__codis_stray__ ' .. note }, result } end
    return result
  end
end

--- key
local function __codis_key(name, ...)
  if not __codis_known[name] then
    local text = __codis_refusal(name)
    if text then error(text, 2) end
  end
  return name, ...
end

--- channel
local function __codis_channel(name, ...)
  local text = __codis_refusal(name, true)
  if text then error(text, 2) end
  return name, ...
end

--- command
-- The error for all keys that match a pattern. `star` is the wildcard of SORT.
local function __codis_glob(glob, star)
  local wild = star or glob:find('[*?[\\]')
  if not wild then return __codis_refusal(glob) end
  return __codis_refusal(glob:sub(1, wild - 1) .. '\255', nil, nil, glob, not star)
end

-- The error for a whole request. The server says which arguments are keys.
local function __codis_command(command, name, ...)
  if type(command) ~= 'string' then return end
  command = command:lower()
  if command == 'dbsize' or command == 'randomkey' or command == 'flushdb'
    or command == 'flushall' or command == 'swapdb' then
    return __codis_glob('*')
  end
  if name == nil then return end
  if command == 'keys' then return __codis_glob(tostring(name)) end
  if command == 'scan' or command == 'sort' or command == 'sort_ro' then
    local words, matched = { ... }, '*'
    for i = 1, #words - 1 do
      local option, glob = tostring(words[i]):lower(), tostring(words[i + 1])
      if option == 'match' then matched = glob end
      local star = (option == 'by' or option == 'get') and glob:find('*', 1, true)
      local text = star and __codis_glob(glob, star)
      if text then return text end
    end
    if command == 'scan' then return __codis_glob(matched) end
  end
  if command == 'publish' or command == 'spublish' then return __codis_refusal(name, true) end
  if command == 'select' then return __codis_refusal(nil, nil, name) end
  for _, key in ipairs(redis.pcall('command', 'getkeys', command, name, ...)) do
    local text = not __codis_known[key] and __codis_refusal(key)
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
local function __codis_function(call, protected)
  return function(...)
    local text = __codis_command(...)
    if not text then return call(...) end
    if protected then return { err = 'ERR ' .. text } end
    error(text, 2)
  end
end

--- table
local function __codis_table(api)
  local checked = { call = __codis_function(api.call), pcall = __codis_function(api.pcall, true) }
  for name, value in pairs(api) do checked[name] = checked[name] or value end
  return checked
end
