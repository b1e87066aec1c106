/*
 * A model of Raft with early commits, for Spin. check.sh sets the bounds, and selects a variant with -DVARIANT.
 *
 * A log is a set of entries: a bit mask with five bits per term. So `&` gives the common prefix of two logs, and `<`
 * compares their last log ids. A position, such as a commit index, is the log up to there.
 *
 * The network is the record of what was sent in each term. Any of it may arrive at any later time, or never.
 *
 * Some events are merged, because the orders in between equal a delayed or lost message:
 * - A follower accepts and flushes an entry in one step. A leader's flush is a step of its own.
 * - All votes of an election are cast in one step. A failed campaign only makes the leader step down.
 * - Clients see an entry as soon as any member could apply it.
 */

#define IS(variant) (VARIANT == variant)
mtype = {
    none,
    /* Planted bugs. */
    announce_unflushed, count_earlier_term, count_after_later_vote, announce_to_learner, announce_in_joint,
    announce_to_five, leader_read_ignores, follower_read_ignores, heartbeat_read_ignores, rejoin_ignores,
    rejoin_reports_announced, deposed_rejoin_ignores, renew_while_revoking, own_entry_sets_clock_back,
    old_timestamp_confirms, no_extension, never_joint, change_before_blank, overlapping_changes,
    /* Weaker rules that are still safe. */
    announce_to_four, announce_in_uncommitted, announce_when_deposed, always_joint,
    /* Guarantees that the design does not give. */
    restore_after_leader_restart, restore_before_acknowledgement, revoked_by_successor
};

#define BIT(n) (1 << (n))
#define HAS(set, n) (((set) >> (n)) & 1)
#define CONTAINS(set, part) (((part) & ~(set)) == 0)
#define FIRST(set) ((set) & -(set))
#define MAX(a, b) ((a) > (b) -> (a) : (b))
#define SIZE(set) size_of[(set) & 31]
#define EVERYONE (BIT(MEMBERS) - 1)

#define SLOTS 5
#define OF_TERM(t) (31 << (SLOTS * (t)))
#define INDEX(log) (SIZE(log) + SIZE((log) >> SLOTS) + SIZE((log) >> (2 * SLOTS)))
/* The log of the leader of term t, up to its blank entry. The model starts after that of term 0 is applied. */
#define UP_TO_BLANK(t) (t == 0 -> 0 : term[t].sent & (BIT(SLOTS * t + 1) - 1))

/*
 * The voters begin as OLD. Leaders change them to NEW and to ALT, in either order, and at most once each in a log. All
 * other members are learners. A membership is in effect once it is in the log. Of two disjoint sets of entries, the
 * greater one has the later entry.
 */
#define MEMBERSHIPS (new_entries | alt_entries)
#define IS_JOINT(log) (((log) & joint_entries) > ((log) & MEMBERSHIPS & ~joint_entries))
#define VOTERS(log) (((log) & alt_entries) > ((log) & new_entries) -> ALT : ((log) & new_entries -> NEW : OLD))
#define IS_MAJORITY(set, voters) (2 * SIZE((set) & (voters)) > SIZE(voters))
#define IS_QUORUM(set, log) \
    (IS_MAJORITY(set, VOTERS(log)) && (!IS_JOINT(log) || IS_MAJORITY(set, VOTERS((log) & ~joint_entries))))

typedef Member {
    short log;
    short disk;
    short min_log; /* The minimum log id from the rejoin check. */
    byte vote;
    bool leads
};

typedef Term {
    short sent;
    short committed;
    short announced[MEMBERS];
    short acknowledged[MEMBERS];
    byte leader;
    bool is_forgotten /* The leader has restarted since. */
};

Member member[MEMBERS];
Term term[TERMS];
short new_entries, alt_entries; /* The membership entries, by the voters that they lead to. */
short joint_entries; /* Those of them that also need a majority of the previous voters. */
short visible; /* The entries that clients may have seen. */
byte last_term, writes, crashes;
bool has_restored;

/* Not part of the state: a constant table, and variables that live for one step. */
hidden byte size_of[32];
hidden int i, j, k, set, slot, position, reported, holds;

#define SELF member[me]
#define OWN term[SELF.vote]
#define STILL_LEADS(t) (member[term[t].leader].leads && member[term[t].leader].vote == t)

/* Spin prints the expression of a failed assertion, so each property is a variable. */
hidden byte durable, fresh_read, electable, lease_lasts, revocation_holds;
#define REQUIRE(property, condition) property = (condition); assert(property)

/* The follower's rule: what member n may commit early on the append stream of term t. */
#define ON_BOTH(t, n) (term[t].announced[n] & term[t].acknowledged[n])
#define EARLY(t, n) ((ON_BOTH(t, n) & OF_TERM(t)) || IS(count_earlier_term) -> ON_BOTH(t, n) : 0)

/* With three fixed voters, members 1 and 2 are symmetric, so a single election need not consider both. */
#define MAY_CAMPAIGN(n) (last_term < TERMS - 1 && !(n == 2 && TERMS == 2 && OLD == 7 && NEW == 7 && ALT == 7))

/* Appends an entry in `slot`, and sends it before it is flushed. */
inline append() {
    slot = SLOTS * SELF.vote + SIZE(SELF.log >> (SLOTS * SELF.vote));
    assert(BIT(slot) & OF_TERM(SELF.vote));
    SELF.log = SELF.log | BIT(slot);
    OWN.sent = SELF.log;
    printf("%d appends entry %d\n", me, slot)
}

#if TICKS
#include "leases.pml"
#else
#define demote(n) skip
#define restart_clock() skip
#define drop_unused_clocks() skip
#endif

inline step_down(n) {
    member[n].leads = false;
    demote(n)
}

/* Clears the streams that both ends have left, to save states. Rejoin replies and two variants still read them. */
inline drop_unused() {
    for (j : 0 .. last_term - 1) {
        for (k : 0 .. MEMBERS - 1) {
            if
            :: !STILL_LEADS(j) && member[k].vote > j &&
               !(RESTORES || IS(count_after_later_vote) || IS(announce_when_deposed)) ->
                term[j].announced[k] = 0;
                term[j].acknowledged[k] = 0
            :: else
            fi
        }
    }
    drop_unused_clocks()
}

/* Replication */

#define MAY_ACCEPT(t) (t <= last_term && term[t].leader != me && term[t].acknowledged[me] != term[t].sent && \
    (SELF.vote <= t || IS(count_after_later_vote)))

inline accept_entry(t) {
    position = term[t].acknowledged[me] | (term[t].sent & SELF.log);
    position = position | FIRST(term[t].sent & ~position);
    if
    :: SELF.vote <= t ->
        step_down(me);
        SELF.vote = t;
        SELF.log = (CONTAINS(SELF.log, position) -> SELF.log : position);
        SELF.disk = SELF.log;
        term[t].acknowledged[me] = position;
        visible = visible | EARLY(t, me);
        drop_unused()
    :: else -> visible = visible | (position & term[t].announced[me] & OF_TERM(t))
    fi;
    printf("%d receives log %x of term %d\n", me, position, t)
}

inline commit() {
    position = FIRST(SELF.log & OF_TERM(SELF.vote) & ~OWN.committed);
    set = 0;
    for (i : 0 .. MEMBERS - 1) {
        set = set | ((i == me -> SELF.disk : OWN.acknowledged[i]) & position -> BIT(i) : 0)
    }
    if
    :: IS_QUORUM(set, SELF.log) ->
        OWN.committed = SELF.log & (2 * position - 1);
        visible = visible | OWN.committed;
        printf("%d commits log %x\n", me, OWN.committed)
    :: else
    fi
}

/* The leader's rule. As a follower, it may have learned of any commit of an earlier term. */
#define KNOWN_COMMITTED(t) (term[t].committed | (visible & UP_TO_BLANK(t)))
#define IS_SETTLED(t) CONTAINS(KNOWN_COMMITTED(t), term[t].sent & MEMBERSHIPS)
#define VOTERS_MAX (IS(announce_to_five) -> 5 : (IS(announce_to_four) -> 4 : 3))
#define FLUSHED(t) (IS(announce_unflushed) -> term[t].sent : term[t].sent & SELF.disk)
#define MAY_ANNOUNCE(t) (t <= last_term && term[t].leader == me && (FLUSHED(t) & OF_TERM(t)) && \
    ((SELF.leads && SELF.vote == t) || (IS(announce_when_deposed) && !term[t].is_forgotten)) && \
    (IS_JOINT(term[t].sent) -> IS(announce_in_joint) : IS_SETTLED(t) || IS(announce_in_uncommitted)) && \
    SIZE(VOTERS(term[t].sent)) <= VOTERS_MAX && HAS(VOTERS(term[t].sent), me))

inline announce(t) {
    for (i : 0 .. MEMBERS - 1) {
        if
        :: i != me && (HAS(VOTERS(term[t].sent), i) || IS(announce_to_learner)) ->
            term[t].announced[i] = term[t].announced[i] | FLUSHED(t);
            visible = visible | EARLY(t, i)
        :: else
        fi
    }
    printf("%d announces log %x\n", me, FLUSHED(t))
}

/* Membership changes. One that affects only learners is left out: it equals a write that delays announcements. */

/* openraft's rule: a change takes one entry if every majority of `a` intersects every majority of `b`. */
#define MAJORITY(voters) (SIZE(voters) / 2 + 1)
#define NEEDS_JOINT(a, b) (MAJORITY(a) + MAJORITY(b) <= SIZE((a) | (b)))

/* The leader must have committed its blank entry and the last membership. It completes a joint membership first. */
#define MAY_CHANGE(voters, entries) (voters != OLD && SELF.leads && \
    (CONTAINS(OWN.committed, UP_TO_BLANK(SELF.vote)) || IS(change_before_blank)) && \
    (CONTAINS(OWN.committed, SELF.log & MEMBERSHIPS) || (IS(overlapping_changes) && !IS_JOINT(SELF.log))) && \
    (IS_JOINT(SELF.log) -> VOTERS(SELF.log) == voters : !(SELF.log & entries)))

inline change_membership(voters, entries) {
    set = VOTERS(SELF.log);
    append();
    entries = entries | BIT(slot);
    if
    :: set != voters && (NEEDS_JOINT(set, voters) || IS(always_joint)) && !IS(never_joint) ->
        joint_entries = joint_entries | BIT(slot);
        printf("%d joins the voters %x and %x\n", me, set, voters)
    :: else -> printf("%d changes the voters to %x\n", me, voters)
    fi
}

/* Elections, which ignore the leader's lease */

/* Sets `set` to the members that would vote for n. */
inline find_supporters(n) {
    set = 0;
    for (i : 0 .. MEMBERS - 1) {
        set = set | (member[n].log >= MAX(member[i].log, member[i].min_log) -> BIT(i) : 0)
    }
}
#define WINS(n, set) (HAS(set, n) && HAS(OLD | NEW | ALT, n) && IS_QUORUM(set, member[n].log))

/* Asks the members a and b for their votes. They may be equal, or the candidate itself. */
inline campaign(a, b) {
    find_supporters(me);
    set = set & (BIT(me) | BIT(a) | BIT(b));
    if
    :: WINS(me, set) ->
        last_term++;
        for (i : 0 .. MEMBERS - 1) {
            if
            :: HAS(set, i) -> step_down(i); member[i].vote = last_term; member[i].disk = member[i].log
            :: else
            fi
        }
        printf("%d is elected in term %d by the set %x\n", me, last_term, set);
        SELF.leads = true;
        OWN.leader = me;
        drop_unused();
        append()
    :: else
    fi
}
#define OTHER(distance) ((me + distance) % MEMBERS)
#define CAMPAIGN(a, b) d_step { MAY_CAMPAIGN(me) -> campaign(OTHER(a), OTHER(b)) }

/* Crashes */

#define REJOIN_IGNORES(t) (IS(rejoin_ignores) || (IS(deposed_rejoin_ignores) && !STILL_LEADS(t)))

inline restart() {
    crashes++;
    step_down(me);
    restart_clock();
    drop_unused();
    SELF.log = SELF.disk;
    for (i : 0 .. last_term) {
        term[i].is_forgotten = term[i].is_forgotten || term[i].leader == me;
        reported = term[i].committed | (IS(rejoin_reports_announced) -> term[i].announced[me] : 0);
        reported = (term[i].is_forgotten || REJOIN_IGNORES(i) -> 0 : reported);
        /* The others may not respond in time, which must be harmless unless the disk was restored. */
        if
        :: RESTORES && term[i].leader != me && reported > MAX(SELF.log, SELF.min_log) -> SELF.min_log = reported
        :: else
        fi
    }
    printf("%d restarts with log %x and minimum %x\n", me, SELF.log, SELF.min_log)
}

/*
 * Restarts with only `kept` of the log. The rejoin check needs a response from the leaders of the lost entries, and
 * they must have learned of this member's early commits.
 */
inline restore(kept) {
    holds = true;
    for (i : 0 .. last_term) {
        holds = holds && term[i].leader != me && (!term[i].is_forgotten || IS(restore_after_leader_restart)) &&
            (CONTAINS(term[i].committed | kept, EARLY(i, me)) || IS(restore_before_acknowledgement))
    }
    if
    :: holds ->
        has_restored = true;
        SELF.disk = kept;
        SELF.min_log = 0;
        for (i : 0 .. last_term) { term[i].acknowledged[me] = term[i].acknowledged[me] & SELF.disk }
        restart()
    :: else
    fi
}

/* Properties */

/* Any member that could win the next election has every visible entry. This looks one term beyond the bound. */
inline check_elections() {
    k = 0;
    for (j : 0 .. MEMBERS - 1) {
        find_supporters(j);
        REQUIRE(durable, CONTAINS(member[j].log, visible) || !WINS(j, set));
        /* Intact members need not wait for their last leader. Only RESTORES lets the rejoin check stand in the way. */
        set = (RESTORES && !has_restored -> set & ~BIT(term[last_term].leader) : set);
        k = k || WINS(j, set)
    }
    REQUIRE(electable, k)
}

/*
 * A read that begins now gets an index that covers every visible entry. Only indexes are compared, so any entry at that
 * index may serve the read. An instant round is the worst case: later, the index is no lower, and no more members can
 * confirm the vote.
 */
#define COVERS(base, bug) (INDEX(base | (IS(bug) -> 0 : reported)) >= INDEX(visible))

inline check_reads(t) {
    set = 0;
    reported = 0;
    for (i : 0 .. MEMBERS - 1) {
        set = set | (member[i].vote <= t -> BIT(i) : 0);
        reported = reported | term[t].announced[i]
    }
    position = term[t].committed | UP_TO_BLANK(t);
    REQUIRE(fresh_read, !IS_QUORUM(set, term[t].sent) || COVERS(position, heartbeat_read_ignores));
    k = VOTERS(term[t].sent);
    if
    :: position == term[t].committed && !IS_JOINT(term[t].sent) && HAS(k, term[t].leader) ->
        REQUIRE(fresh_read, !IS_MAJORITY(set, k) || COVERS(position, leader_read_ignores));
        REQUIRE(fresh_read, SIZE(k) / 2 != 1 || SIZE(set & k) < 2 || COVERS(position, follower_read_ignores))
    :: else
    fi
}

hidden byte has_reached;

/* Reports the first state in which clients see an entry of the last term that its leader has not committed. */
inline report_early_commit() {
    if
    :: !has_reached && (visible & OF_TERM(TERMS - 1) & ~term[TERMS - 1].committed) ->
        has_reached = true;
        c_code { puts("reached an early commit"); }
    :: else
    fi
}

proctype run_member(byte me) {
    do
    :: d_step { MAY_ANNOUNCE(0) -> announce(0) }
    :: d_step { MAY_ACCEPT(0) -> accept_entry(0) }
#if TERMS > 1
    :: d_step { MAY_ANNOUNCE(1) -> announce(1) }
    :: d_step { MAY_ACCEPT(1) -> accept_entry(1) }
#endif
#if TERMS > 2
    :: d_step { MAY_ANNOUNCE(2) -> announce(2) }
    :: d_step { MAY_ACCEPT(2) -> accept_entry(2) }
#endif
    :: d_step {
        SELF.disk != SELF.log ->
        SELF.disk = SELF.disk | FIRST(SELF.log & ~SELF.disk);
        printf("%d flushes log %x\n", me, SELF.disk)
    }
    :: d_step { SELF.leads && OWN.committed != SELF.log -> commit() }
    :: d_step { MAY_CHANGE(NEW, new_entries) -> change_membership(NEW, new_entries) }
    :: d_step { MAY_CHANGE(ALT, alt_entries) -> change_membership(ALT, alt_entries) }
#if OLD == 1 || NEW == 1 || ALT == 1
    /* A sole voter needs no other vote. */
    :: CAMPAIGN(0, 0)
#endif
    :: CAMPAIGN(1, 1)
    :: CAMPAIGN(2, 2)
#if MEMBERS > 3
    :: CAMPAIGN(3, 3)
    :: CAMPAIGN(1, 2)
    :: CAMPAIGN(1, 3)
    :: CAMPAIGN(2, 3)
#endif
#if MEMBERS > 4
    :: CAMPAIGN(4, 4)
    :: CAMPAIGN(1, 4)
    :: CAMPAIGN(2, 4)
    :: CAMPAIGN(3, 4)
#endif
    :: d_step { crashes < CRASHES -> restart() }
#if RESTORES
    /* Only rejoin replies distinguish a leader that has stepped down from one that does nothing. */
    :: d_step { SELF.leads -> step_down(me); printf("%d steps down\n", me) }
    :: d_step { crashes < CRASHES && SELF.disk -> restore(0); skip }
    :: d_step { crashes < CRASHES && SELF.disk -> restore(FIRST(SELF.disk)); skip }
#endif
#if TICKS
    :: d_step { MAY_APPLY -> apply() }
    :: d_step { MAY_STAMP && writes < WRITES -> write(renewals) }
    :: d_step { MAY_STAMP && writes < WRITES -> write(revocations) }
    :: d_step { MAY_STAMP && writes < WRITES -> append_stamped() }
    :: d_step { MAY_RENEW -> renew_from_memory() }
    :: d_step { MAY_EXPIRE && writes < WRITES -> expire() }
    :: d_step { SELF.leads && time < TICKS && pauses < PAUSES -> pause() }
#else
    :: d_step { SELF.leads && writes < WRITES -> writes++; append() }
#endif
    od
}

proctype observe() {
    do
    /* Changes nothing, so it runs once in every state. */
    :: d_step {
        check_elections();
        for (j : 0 .. last_term) {
            if :: STILL_LEADS(j) -> check_reads(j) :: else fi
        }
#if TICKS
        check_lease(term[last_term].leader);
#endif
        report_early_commit()
    }
#if TICKS
    :: d_step { time < TICKS -> time++; printf("the time is %d\n", time) }
#endif
    od
}

init {
    atomic {
        for (i : 1 .. 31) { size_of[i] = size_of[i / 2] + i % 2 }
        member[0].leads = true;
#if TICKS
        lessor[0].is_confirmed = true;
        lessor[0].deadline = TTL;
#endif
        for (i : 0 .. MEMBERS - 1) { run run_member(i) }
        run observe()
    }
}
