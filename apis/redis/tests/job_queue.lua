-- What BullMQ 6 runs when a job completes with `removeOnComplete: {count: ARGV[2]}`: it removes all older jobs.
-- KEYS[1] is the set of completed jobs, and ARGV[1] the prefix of the jobs' keys.
local rcall = redis.call

local function hasParent(jobKey)
  local parentKey = rcall('HGET', jobKey, 'parentKey')
  return type(parentKey) == 'string' and parentKey ~= '' and rcall('EXISTS', parentKey) == 1
end

local function removeJobKeys(jobKey)
  return rcall('DEL', jobKey, jobKey .. ':logs', jobKey .. ':dependencies', jobKey .. ':processed',
    jobKey .. ':failed', jobKey .. ':unsuccessful')
end

local function removeJob(jobId, prefix)
  local jobKey = prefix .. jobId
  hasParent(jobKey)
  removeJobKeys(jobKey)
end

local kept = tonumber(ARGV[2])
for _, jobId in ipairs(rcall('ZREVRANGE', KEYS[1], kept, -1)) do
  removeJob(jobId, ARGV[1])
end
return rcall('ZREMRANGEBYRANK', KEYS[1], 0, -(kept + 1))
