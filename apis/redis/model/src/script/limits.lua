-- Runs before the prelude, from level 2 on. Scripts must not catch the error for their memory limit and continue.
local host = ...
local function checked(is_done, ...)
  if not is_done then return false, host.failed(...) end
  return is_done, ...
end

local try, try_with, resume = pcall, xpcall, coroutine.resume
function pcall(...) return checked(try(...)) end
function xpcall(body, handle)
  return checked(try_with(body, function(failure) return handle(host.failed(failure)) end))
end
function coroutine.resume(...) return checked(resume(...)) end
