-- The environment of scripts: functions on top of those of the host, which are passed as arguments.
local host = ...
local error, type, select, rawget = error, type, select, rawget

-- Hides memory addresses, which differ between members.
local plain, part = tostring, string.sub
local function shown(value)
  local kind = type(value)
  if kind == 'string' then return value end
  local text, place = plain(value), kind .. ': 0x'
  if type(text) == 'string' and part(text, 1, #place) == place then return kind .. ': hidden' end
  return text
end
tostring = shown

function redis.call(...)
  local reply, failure = host.call(...)
  if failure then error(failure, 0) end
  return reply
end

redis.setresp = host.setresp

function redis.pcall(...)
  local reply, failure = host.call(...)
  if failure then return {err = failure} end
  return reply
end

-- A script without remaining steps must not continue by catching the error.
local function ended(...)
  if host.is_spent() then error('', 0) end
  return ...
end

local try, try_with, resume = pcall, xpcall, coroutine.resume
function pcall(...) return ended(try(...)) end
function xpcall(...) return ended(try_with(...)) end
function coroutine.resume(...) return ended(resume(...)) end

-- Lua's own order of keys depends on memory addresses, which differ between members.
local function ordered(table)
  if type(table) ~= 'table' then
    error("bad argument #1 to 'pairs' (table expected, got " .. type(table) .. ')', 2)
  end
  local keys, at = host.keys(table), 0
  return function()
    while true do
      at = at + 1
      local key = keys[at]
      if key == nil then return nil end
      local value = rawget(table, key)
      if value ~= nil then return key, value end
    end
  end, table, nil
end
pairs = ordered
_G.next = host.next

function table.foreach(table, visit)
  for key, value in ordered(table) do
    local found = visit(key, value)
    if found ~= nil then return found end
  end
end

function table.foreachi(table, visit)
  for at = 1, #table do
    local found = visit(at, table[at])
    if found ~= nil then return found end
  end
end

-- The time of these single instructions grows with the length of the text.
local rep, number = string.rep, tonumber
function string.rep(text, count)
  if text == '' then return '' end
  return rep(text, count)
end

function tonumber(text, ...)
  if type(text) == 'string' and #text > 100 then host.charge(#text) end
  return number(text, ...)
end

local digest = redis.sha1hex
function redis.sha1hex(...)
  local text = ...
  if type(text) == 'string' then host.charge(#text) end
  return digest(...)
end

function string.gmatch(subject, pattern)
  local at = 0
  local function step(after, ...)
    at = after
    return ...
  end
  return function()
    if at then return step(host.next_match(subject, pattern, at)) end
  end
end
string.gfind = string.gmatch

-- The time of these single instructions grows with the length of the table.
local insert, remove, concat, sort, maxn = table.insert, table.remove, table.concat, table.sort, table.maxn

function table.insert(table, ...)
  if select('#', ...) > 1 then host.charge(#table) end
  return insert(table, ...)
end

function table.remove(table, ...)
  if select('#', ...) > 0 then host.charge(#table) end
  return remove(table, ...)
end

function table.concat(table, ...)
  host.charge(#table)
  return concat(table, ...)
end

function table.sort(table, ...)
  host.charge(#table * 16)
  return sort(table, ...)
end

function table.maxn(table)
  host.charge(#table)
  return maxn(table)
end

-- Lua does not verify bytecode, which could access any memory.
local compile, byte = loadstring, string.byte
function loadstring(text, name)
  if byte(text, 1) == 27 then return nil, 'compiled code is refused' end
  -- Compiling may take quadratic time.
  host.charge(#text * #text / 1000)
  return compile(text, name)
end

function load(piece, name)
  local pieces = {}
  while true do
    local part = piece()
    if not part or part == '' then break end
    pieces[#pieces + 1] = part
  end
  return loadstring(concat(pieces), name)
end
string.dump = nil

collectgarbage = function() return 0 end
gcinfo = collectgarbage
dofile, loadfile, print, newproxy, module, require = nil

setmetatable(_G, {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. shown(name) .. "'", 2)
  end,
  __newindex = function() error('Attempt to modify a readonly table', 2) end,
  __metatable = false,
})
