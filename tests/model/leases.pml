/*
 * One lease, granted at time 0, and the cluster clock; included by early_commit.pml. A tick is a second.
 * Follows crates/raft/src/time/cluster_clock.rs and crates/member/src/leases/lessor/.
 */

#define TTL 2
#define SLACK 1
#define EXTENSION (IS(no_extension) -> 0 : SLACK)

typedef Lessor {
    short applied;
    byte lag; /* How far the member's cluster clock is behind real time. */
    byte deadline; /* When the lease expires according to the leader's table; 0 without a table. */
    byte confirming_min; /* The lowest timestamp that confirms the clock. */
    bool is_confirmed;
    bool is_expiring
};

Lessor lessor[MEMBERS];
byte stamp[SLOTS * TERMS];
byte requested_at[SLOTS * TERMS]; /* For renewals, in real time. */
short stamped, renewals, revocations, expiries;
byte time, pauses;
byte promised = TTL; /* The real time until which the client relies on its lease. */
hidden int state_time, expires_at;

#define LESSOR lessor[me]
#define CLOCK (time - LESSOR.lag)
#define LEASE_EXISTS (!(LESSOR.applied & (revocations | expiries)))

inline demote(n) {
    lessor[n].deadline = 0;
    lessor[n].confirming_min = 0;
    lessor[n].is_confirmed = false;
    lessor[n].is_expiring = false
}

/* Sets `state_time` and `expires_at` to those of the state after `entries`. */
inline replay(entries) {
    state_time = 0;
    expires_at = TTL;
    for (k : 0 .. SLOTS * TERMS - 1) {
        state_time = (HAS(entries, k) -> MAX(state_time, stamp[k]) : state_time);
        expires_at = (HAS(entries & renewals, k) -> state_time + TTL : expires_at)
    }
}

inline restart_clock() {
    LESSOR.applied = LESSOR.applied & SELF.disk;
    replay(LESSOR.applied);
    LESSOR.lag = time - state_time
}

#define MAY_STAMP (SELF.leads && CONTAINS(LESSOR.applied, UP_TO_BLANK(SELF.vote)) && LEASE_EXISTS)

inline append_stamped() {
    writes++;
    append();
    stamped = stamped | BIT(slot);
    stamp[slot] = CLOCK
}

inline write(kind) {
    append_stamped();
    kind = kind | BIT(slot);
    requested_at[slot] = (HAS(renewals, slot) -> time : 0)
}

/* The clock of a member that cannot lead any more has no effect. Dropping it saves states. */
#define USES_CLOCK(n) (member[n].leads || MAY_CAMPAIGN(n))

inline drop_unused_clocks() {
    for (k : 0 .. MEMBERS - 1) {
        if :: !USES_CLOCK(k) -> lessor[k].applied = 0; lessor[k].lag = 0 :: else fi
    }
}

#define MAY_APPLY (USES_CLOCK(me) && (SELF.disk & ~LESSOR.applied & (OWN.committed | EARLY(SELF.vote, me))))

inline apply() {
    position = FIRST(SELF.disk & ~LESSOR.applied);
    slot = INDEX(position - 1);
    LESSOR.applied = LESSOR.applied | position;
    replay(LESSOR.applied);
    holds = term[slot / SLOTS].leader == me && CLOCK >= state_time && !IS(own_entry_sets_clock_back);
    LESSOR.lag = ((position & stamped) && !holds -> time - state_time : LESSOR.lag);
    if
    :: SELF.leads && (position & stamped & OF_TERM(SELF.vote)) ->
        LESSOR.is_confirmed = state_time >= LESSOR.confirming_min || IS(old_timestamp_confirms);
        if
        :: LESSOR.deadline -> LESSOR.deadline = MAX(LESSOR.deadline, expires_at)
        :: !LESSOR.deadline && LESSOR.is_confirmed -> LESSOR.deadline = expires_at + EXTENSION
        :: else
        fi;
        promised = ((position & renewals) && LEASE_EXISTS -> MAX(promised, requested_at[slot] + TTL) : promised)
    :: else
    fi;
    printf("%d applies entry %d; its clock shows %d\n", me, slot, CLOCK)
}

#define IS_TRACKED (LESSOR.deadline && LEASE_EXISTS && !LESSOR.is_expiring)
#define MAY_RENEW (IS_TRACKED && LESSOR.is_confirmed && CLOCK < LESSOR.deadline && \
    (!(SELF.log & revocations) || IS(renew_while_revoking)))

inline renew_from_memory() {
    replay(LESSOR.applied);
    if
    :: CLOCK + TTL <= expires_at + SLACK ->
        printf("%d renews from memory\n", me);
        REQUIRE(revocation_holds, !(visible & revocations & (IS(revoked_by_successor) -> visible : SELF.log)));
        LESSOR.deadline = MAX(LESSOR.deadline, CLOCK + TTL);
        promised = time + TTL
    :: else
    fi
}

#define MAY_EXPIRE (IS_TRACKED && CLOCK >= LESSOR.deadline)

/* The entry has no effect if a renewal before it changes the expiry time. */
inline expire() {
    LESSOR.is_expiring = true;
    replay(LESSOR.applied);
    reported = expires_at;
    replay(SELF.log);
    append_stamped();
    expiries = expiries | (expires_at == reported -> BIT(slot) : 0)
}

/* A tick during which the leader's clock stands still. */
inline pause() {
    pauses++;
    time++;
    LESSOR.lag++;
    LESSOR.is_confirmed = false;
    LESSOR.confirming_min = (MAY_STAMP -> CLOCK + 1 : 0);
    printf("%d pauses its clock; the time is %d\n", me, time)
}

/*
 * The lease has not expired early, and the newest leader n will not expire it early, by the table that it has or is
 * about to create. This looks beyond the last tick.
 */
inline check_lease(n) {
    REQUIRE(lease_lasts, !(visible & expiries) || time >= promised);
    if
    :: STILL_LEADS(last_term) && CONTAINS(lessor[n].applied, UP_TO_BLANK(last_term)) ->
        replay(lessor[n].applied);
        expires_at = (lessor[n].deadline -> lessor[n].deadline : expires_at + EXTENSION);
        REQUIRE(lease_lasts, expires_at + lessor[n].lag >= promised)
    :: else
    fi
}
