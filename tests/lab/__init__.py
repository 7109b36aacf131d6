"""Starts real stores for the Python tests and benchmarks.

It needs only the standard library, except that a store's clients need boto3 and `lab.browser` needs Playwright.
"""

from .cluster import BareCluster, Cluster
from .host import BINARY, ROOT, cpu_seconds, fetch, free_port, self_signed, wait
from .postgres import Database, ThreeServers
from .region_loss import RegionLoss
from .store import ROOT_KEY, BareServe, Serve, Store

__all__ = ["BINARY", "ROOT", "ROOT_KEY", "BareCluster", "BareServe", "Cluster", "Database", "RegionLoss", "Serve", "Store", "ThreeServers",
           "cpu_seconds", "fetch", "free_port", "self_signed", "wait"]
