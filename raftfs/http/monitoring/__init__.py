"""What a server records about its requests: Prometheus ``metrics``, the ``traffic`` counters behind the dashboard's
rates and latencies, and the ``audit`` log. The dispatcher records all three, for the fast path too. Start reading at
``metrics``."""
