-- Runs after the prelude, from level 3 on.
local host, error, select = ..., error, select

-- Before level 3, this is always true.
function redis.acl_check_cmd(...)
  local is_permitted, failure = host.permits(...)
  if failure then error(failure, 0) end
  return is_permitted
end

-- A function of the host can take a little fewer arguments than `unpack` can return. So more than this many are passed
-- in a table.
local ARGUMENTS_MAX = 4000

function redis.call(...)
  local count, reply, failure = select('#', ...)
  if count <= ARGUMENTS_MAX then reply, failure = host.call(...) else reply, failure = host.call_packed({...}, count) end
  if failure then error(failure, 0) end
  return reply
end

function redis.pcall(...)
  local count, reply, failure = select('#', ...)
  if count <= ARGUMENTS_MAX then reply, failure = host.call(...) else reply, failure = host.call_packed({...}, count) end
  if failure then return {err = failure} end
  return reply
end
