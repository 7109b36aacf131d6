/* Routes IPv4 packets between TUN devices, with delay, a rate limit and loss. Many kernels have no netem.
 *
 * usage: wan FD...    The host behind the Nth descriptor has an address that ends in N.
 *        wan -b FD FD Passes all Ethernet frames between two TAP devices. LOSS must be 0.
 *
 * Each host has a link of its own to the first one; packets between the others pass at once. Each line of standard input
 * sets all links: ROUND_TRIP_SECONDS BYTES_PER_SECOND LOSS. The devices pass TCP segments in bundles of up to 64 KiB.
 */
#include <linux/virtio_net.h>
#include <netinet/ip.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

enum { MAX_HOSTS = 8, HEAD = sizeof(struct virtio_net_hdr), MAX_LEN = HEAD + 14 + 65536 };
/* A large router buffer, so that a sender without restraint delays all others. */
static const double MAX_QUEUE_SECONDS = 2;

struct packet {
    struct packet *next;
    double due;
    ssize_t len;
    short padding; /* Aligns the IP header. */
    struct virtio_net_hdr bundle;
    struct iphdr ip;
    struct tcphdr tcp;
};

static struct link {
    struct packet *first, *last;
    double busy_until;
} links[MAX_HOSTS][MAX_HOSTS];
static struct pollfd polled[MAX_HOSTS + 1];
static double round_trip, rate = 1e12, loss;
static int hosts, is_bridge;

static char *bytes_of(struct packet *it) { return (char *)it + offsetof(struct packet, bundle); }

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

/* Loses the last segment of a bundle. Returns 0 if the packet had no other. */
static int lose_segment(struct packet *it) {
    int size = it->bundle.gso_size, payload = it->len - HEAD - sizeof it->ip - 4 * it->tcp.doff;
    if (!size || payload <= size) return 0;
    int lost = (payload - 1) % size + 1, sum = ntohs(it->ip.check) + lost;
    it->len -= lost;
    it->ip.tot_len = htons(it->len - HEAD);
    it->ip.check = htons(sum + (sum >> 16));
    it->tcp.fin = 0;
    return 1;
}

/* Returns 0 if the packet is dropped. */
static int enqueue(int from, struct packet *it) {
    int to = is_bridge ? !from : (int)(ntohl(it->ip.daddr) & 255) - 1;
    if (!is_bridge && (it->ip.version != 4 || to < 0 || to >= hosts)) return 0;
    struct link *link = &links[from][to];
    it->due = now();
    if (!from || !to) {
        if (link->busy_until > it->due + MAX_QUEUE_SECONDS) return 0;
        link->busy_until = (link->busy_until > it->due ? link->busy_until : it->due) + it->len / rate;
        it->due = link->busy_until + round_trip / 2;
        int segments = it->bundle.gso_size ? it->len / it->bundle.gso_size : 1;
        if (drand48() < loss * segments && !lose_segment(it)) return 0;
    }
    it = realloc(it, sizeof *it + it->len);
    it->next = NULL;
    *(link->first ? &link->last->next : &link->first) = it;
    link->last = it;
    return 1;
}

static void receive(int from) {
    static struct packet *spare;
    for (int count = 0; count < 64; count++) {
        if (!spare && !(spare = malloc(sizeof *spare + MAX_LEN))) abort();
        if ((spare->len = read(polled[from].fd, bytes_of(spare), MAX_LEN)) <= 0) return;
        if (enqueue(from, spare)) spare = NULL;
    }
}

/* Returns whether packets are left. */
static int deliver(struct link *link, int to, double until) {
    for (struct packet *it; (it = link->first) && it->due <= until; free(it)) {
        if (write(polled[to].fd, bytes_of(it), it->len) < 0) perror("wan: can't deliver a packet");
        link->first = it->next;
    }
    return link->first != NULL;
}

int main(int count, char **arguments) {
    if ((is_bridge = count > 1 && *arguments[1] == '-')) count--, arguments++;
    if ((hosts = count - 1) > MAX_HOSTS) return 2;
    setbuf(stdin, NULL);
    for (int host = 0; host <= hosts; host++)
        polled[host] = (struct pollfd){host < hosts ? atoi(arguments[host + 1]) : STDIN_FILENO, POLLIN, 0};
    for (int is_waiting = 0;;) {
        poll(polled, hosts + 1, is_waiting ? 1 : -1);
        if (polled[hosts].revents && scanf("%lf %lf %lf", &round_trip, &rate, &loss) != 3) return 0;
        for (int host = 0; host < hosts; host++)
            if (polled[host].revents) receive(host);
        double until = now() + 1e-5;
        is_waiting = 0;
        for (int from = 0; from < hosts; from++)
            for (int to = 0; to < hosts; to++) is_waiting |= deliver(&links[from][to], to, until);
    }
}
