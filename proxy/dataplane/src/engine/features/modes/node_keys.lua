-- Precedes a script without keys, as one line; see scripts.rs. The script then lists only the keys
-- in the slots from `__codis_start` up to `__codis_end`, as on a node of Redis Cluster.
local redis = (function(api)
  local function is_own(key)
    local tag, crc, xor, shift = key:match('^[^{]*{([^}]+)}') or key, 0, bit.bxor, bit.lshift
    for i = 1, #tag do
      local high = xor(bit.rshift(crc, 8), tag:byte(i))
      local folded = xor(high, bit.rshift(high, 4))
      crc = xor(shift(crc, 8), shift(folded, 12), shift(folded, 5), folded) % 65536
    end
    return crc % 16384 >= __codis_start and crc % 16384 < __codis_end
  end

  local function own(keys)
    local found = {}
    for _, key in ipairs(keys) do
      if is_own(key) then found[#found + 1] = key end
    end
    return found
  end

  local function of_node(call, is_protected)
    return function(...)
      local command = tostring((...)):lower()
      if command == 'dbsize' or command == 'randomkey' or command:find('^flush') then
        local text = 'a script without keys cannot run ' .. command:upper()
          .. ' at one of several nodes: send the command itself'
        if is_protected then return { err = 'ERR ' .. text } end
        error(text, 2)
      end
      local reply = call(...)
      if type(reply) ~= 'table' or reply.err then return reply end
      if command == 'keys' then return own(reply) end
      if command == 'scan' then return { reply[1], own(reply[2]) } end
      return reply
    end
  end

  local limited = { call = of_node(api.call), pcall = of_node(api.pcall, true) }
  for name, value in pairs(api) do limited[name] = limited[name] or value end
  return limited
end)(redis)
local server = redis;
