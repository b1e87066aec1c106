/*
 * A model of three voters whose volumes are copied, for Spin. check.sh sets the bounds, and selects a variant.
 *
 * The cluster forks at any moment. Both sides elect and commit. Then member 2 of the real cluster gets its volume from
 * the copy, and the cluster runs on. The sides exchange no messages, so the model runs them one after the other.
 *
 * A log is a number with five bits per entry: the term, and the phase in which the entry was written. Members see only
 * terms and indexes. The phase lets the properties tell apart entries that have the same id.
 *
 * A message and its response are one step, and whatever a member knows is on its disk. A leader that has been replaced
 * leads on until it hears of that, which stands for delayed messages.
 */

#define IS(variant) (VARIANT == variant)
mtype = {
    none,
    /* Planted bugs. */
    no_rule, votes_unchecked, leaders_unchecked, terms_not_unique, rejoin_trusts_fork, uncommitted_is_fork,
    outdated_leader_counts, copy_resumes_leading,
    /* Guarantees that the design does not give. */
    short_lineage, real_voter_behind, copy_uncommitted, majority_of_copies
};

#define BIT(n) (1 << (n))
#define MIN(a, b) ((a) < (b) -> (a) : (b))
#define MAX(a, b) ((a) > (b) -> (a) : (b))

#define COMMON 0
#define COPY 1
#define REAL 2
#define SWAPPED 3

typedef Member {
    int log;
    byte length;
    byte committed; /* An index. */
    byte min_id; /* The minimum log id from the rejoin check. */
    byte vote;
    bool leads
};

Member member[3];
Member at_fork[3]; /* The real members, while the copy runs. */
Member spare; /* The copy's volume of member 2, until it is swapped in. */
int visible; /* The entries that clients of the real cluster may have seen. */
byte phase, drawn_terms, writes, restarts;

/* Variables that live for one step. */
hidden int i, position;
hidden byte is_admitted, have_forked, is_granted, is_accepted, is_diverged;

#define PREFIX(log, n) ((log) & (BIT(5 * (n)) - 1))
#define ENTRY(m, n) (((m.log << 5) >> (5 * (n))) & 31)
#define TERM_AT(m, n) (ENTRY(m, n) & 7)
#define PHASE_AT(m, n) (ENTRY(m, n) >> 3)
/* Log ids are ordered by term first. */
#define ID(m, n) (8 * TERM_AT(m, n) + (n))
#define LAST_ID(m) ID(m, m.length)
#define IS_COPY(n) (phase == SWAPPED && (n == 2 || (n == 1 && IS(majority_of_copies))))

/* The sender and the receiver of a request. */
#define A member[a]
#define B member[b]

/* The rules */

/*
 * Whether the lineage of m's first n entries admits the last committed id of `other`. Outside of what the lineage
 * covers, only the order of terms can exclude an id. A short lineage covers only the last leadership.
 */
#define ADMITS(m, n, other) \
    (other.committed > n -> TERM_AT(other, other.committed) >= TERM_AT(m, n) : \
    (IS(short_lineage) && other.committed && TERM_AT(m, other.committed) < TERM_AT(m, n) -> \
        TERM_AT(other, other.committed) < TERM_AT(m, n) : \
        TERM_AT(other, other.committed) == TERM_AT(m, other.committed)))
#define SETTLED(m) (IS(uncommitted_is_fork) -> m.length : m.committed)

/* Whether b would vote for a without the rule. */
#define RAFT_GRANTS (LAST_ID(A) >= MAX(LAST_ID(B), MAX(A.min_id, B.min_id)))
#define HAS_OWN_COMMIT(m) (MAX(TERM_AT(m, m.committed), 1) == m.vote)

/* Decides how b treats a as a candidate and as a leader. */
inline judge() {
    is_admitted = IS(no_rule) || ADMITS(A, A.length, B);
    have_forked = !IS(no_rule) && !(ADMITS(A, SETTLED(A), B) && ADMITS(B, SETTLED(B), A));
    is_granted = RAFT_GRANTS && ((is_admitted && !have_forked) || IS(votes_unchecked));
    is_accepted = (!have_forked && (is_admitted || A.vote < B.vote)) || IS(leaders_unchecked);
    is_diverged = A.leads && (IS(outdated_leader_counts) -> !is_admitted : !is_accepted && HAS_OWN_COMMIT(A))
}

/* Raft */

inline append() {
    assert(A.length < 5);
    A.log = A.log | ((8 * MIN(phase, REAL) + A.vote) << (5 * A.length));
    A.length++
}

/* A campaign draws any higher term that no other campaign has drawn, on either side. */
#define MAY_DRAW(t) (t <= TERMS && t > MAX(A.vote, B.vote) && !(drawn_terms & BIT(t)))

inline campaign(t) {
    judge();
    if
    :: is_granted ->
        drawn_terms = drawn_terms | BIT(t);
        A.vote = t;
        B.vote = t;
        A.leads = true;
        B.leads = false;
        append();
        printf("%d is elected in term %d by %d\n", a, t, b)
    :: else
    fi
}

/* Sends the next entry and the commit index. The entry is then on a majority, which either member may learn first. */
inline replicate(leader_learns, follower_learns) {
    judge();
    if
    :: is_accepted && A.vote < B.vote -> A.leads = false; A.vote = B.vote; printf("%d steps down\n", a)
    :: is_accepted && A.vote >= B.vote ->
        B.leads = false;
        B.vote = A.vote;
        position = 0;
        for (i : 1 .. MIN(A.length, B.length)) { position = (TERM_AT(A, i) == TERM_AT(B, i) -> i : position) }
        if
        :: position < A.length ->
            B.log = PREFIX(B.log, position) | (ENTRY(A, position + 1) << (5 * position));
            position++;
            B.length = position
        :: else
        fi;
        B.committed = MIN(B.length, MAX(B.committed, MIN(A.committed, position)));
        if
        :: TERM_AT(A, position) == A.vote ->
            visible = (phase == COPY -> visible : MAX(visible, PREFIX(A.log, position)));
            A.committed = (leader_learns -> MAX(A.committed, position) : A.committed);
            B.committed = (follower_learns -> MAX(B.committed, position) : B.committed)
        :: else
        fi;
        printf("%d receives entry %d from %d, and has committed %d\n", b, position, a, B.committed)
    :: else
    fi
}

/* The rejoin check of a, which b answers. */
inline rejoin() {
    judge();
    if
    :: !have_forked || IS(rejoin_trusts_fork) ->
        A.min_id = (ID(B, B.committed) > MAX(LAST_ID(A), A.min_id) -> ID(B, B.committed) : A.min_id);
        A.vote = MAX(A.vote, B.vote)
    :: else
    fi;
    printf("%d restarts, asks %d, and has the minimum log id %o\n", a, b, A.min_id)
}

/* The fork */

inline copy_volume(to, from) {
    to.log = from.log;
    to.length = from.length;
    to.committed = from.committed;
    to.min_id = from.min_id;
    to.vote = from.vote;
    to.leads = from.leads
}

inline erase(m) {
    m.log = 0;
    m.length = 0;
    m.committed = 0;
    m.min_id = 0;
    m.vote = 0;
    m.leads = false
}

inline fork() {
    for (i : 0 .. 2) {
        copy_volume(at_fork[i], member[i]);
        member[i].leads = false
    }
    phase = COPY;
    printf("the copy starts\n")
}

inline resume_real_side() {
    copy_volume(spare, member[2]);
    drawn_terms = 0;
    for (i : 0 .. 2) {
        copy_volume(member[i], at_fork[i]);
        erase(at_fork[i]);
        drawn_terms = drawn_terms | BIT(member[i].vote)
    }
    /* Terms that have left no trace on the spare volume may be drawn again. That only adds behaviours. */
    for (i : 1 .. spare.length) {
        drawn_terms = drawn_terms | (PHASE_AT(spare, i) == COPY && IS(terms_not_unique) -> 0 : BIT(TERM_AT(spare, i)))
    }
    phase = REAL;
    printf("the real side continues\n")
}

inline swap() {
    phase = SWAPPED;
    spare.leads = spare.leads && IS(copy_resumes_leading);
    for (i : 0 .. 2) {
        if :: IS_COPY(i) -> copy_volume(member[i], spare) :: else fi
    }
    erase(spare);
    printf("2 gets the volume of the copy\n")
}

/* The rule needs every voter to have committed an entry that its side has written since the fork. */
#define HAS_DEPARTED(n) (PHASE_AT(member[n], member[n].committed) == phase)

/* Properties. Spin prints the expression of a failed assertion, so each is a variable. */

hidden byte durable, one_history, electable, no_winner_refused, only_copy_diverges, copy_diverges;

#define VISIBLE_LENGTH ((visible > 0) + (visible >= BIT(5)) + (visible >= BIT(10)) + (visible >= BIT(15)) + \
    (visible >= BIT(20)))

hidden byte electing_pairs;

inline check_properties() {
    durable = true;
    one_history = true;
    no_winner_refused = true;
    only_copy_diverges = true;
    copy_diverges = true;
    electing_pairs = 0;
    for (a : 0 .. 2) {
        for (b : 0 .. 2) {
            if
            :: a != b ->
                judge();
                durable = durable && (!is_granted || PREFIX(A.log, VISIBLE_LENGTH) == visible);
                one_history = one_history && (!(A.leads && is_accepted && A.vote >= B.vote) ||
                    PREFIX(A.log, B.committed) == PREFIX(B.log, B.committed));
                no_winner_refused = no_winner_refused && (IS_COPY(a) || IS_COPY(b) || is_granted == RAFT_GRANTS);
                only_copy_diverges = only_copy_diverges && (!is_diverged || IS_COPY(b));
                copy_diverges = copy_diverges && (is_diverged || !(IS_COPY(b) && A.leads && HAS_OWN_COMMIT(A)));
                electing_pairs = electing_pairs | (is_granted -> BIT(3 - a - b) : 0)
            :: else
            fi
        }
    }
    /* A pair is named after the third member. */
    electable = (phase == SWAPPED -> (electing_pairs & BIT(2)) != 0 : electing_pairs == 7);
#ifdef EXPECTED
    assert(EXPECTED)
#else
    assert(durable);
    assert(one_history);
    assert(electable);
    assert(no_winner_refused);
    assert(only_copy_diverges);
    assert(copy_diverges)
#endif
}

hidden byte has_reached;

/* Reports the first state with a swapped volume or, without forks, with a leader whose log contradicts a commit. */
inline report_goal() {
    is_admitted = ADMITS(member[0], member[0].length, member[1]);
    if
    :: !has_reached && (FORKS -> phase == SWAPPED : member[0].leads && !is_admitted) ->
        has_reached = true;
        c_code { puts("reached a contradiction"); }
    :: else
    fi
}

proctype run_requests(byte a, b) {
end:
    do
    :: d_step { MAY_DRAW(2) -> campaign(2) }
    :: d_step { MAY_DRAW(3) -> campaign(3) }
    :: d_step { MAY_DRAW(4) -> campaign(4) }
    :: d_step { A.leads -> replicate(true, false) }
    :: d_step { A.leads -> replicate(false, true) }
    :: d_step { A.leads && writes < WRITES -> writes++; append(); printf("%d appends entry %d\n", a, A.length) }
    :: d_step { restarts < RESTARTS && phase != COPY -> restarts++; A.leads = false; rejoin() }
    od
}

proctype run_operator() {
    byte a, b;
end:
    do
    /* Changes nothing, so it runs once in every state. */
    :: d_step { phase != COPY -> check_properties(); report_goal(); a = 0; b = 0 }
    :: d_step { phase == COMMON && FORKS -> fork() }
    :: d_step { phase == COPY && (HAS_DEPARTED(2) || IS(copy_uncommitted)) -> resume_real_side() }
    :: d_step { phase == REAL && HAS_DEPARTED(0) && (HAS_DEPARTED(1) || IS(real_voter_behind)) -> swap() }
    od
}

init {
    atomic {
        /* The model starts after the blank entry of term 1 is applied. */
        for (i : 0 .. 2) { member[i].vote = 1 }
        /* Members 0 and 1 are symmetric. */
        if
        :: member[0].leads = true
        :: member[2].leads = true
        fi;
        run run_requests(0, 1);
        run run_requests(0, 2);
        run run_requests(1, 0);
        run run_requests(1, 2);
        run run_requests(2, 0);
        run run_requests(2, 1);
        run run_operator()
    }
}
