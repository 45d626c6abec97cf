//! The tasks that a member performs on its own after it starts, apart from what the leader drives.

use std::time::Duration;

use codis_proto::meta::v1 as pb;
use codis_state::Refusal;
use codis_state::placement;
use pb::RefusalCode as Code;
use pb::command::Change;
use tokio::time::{Instant, sleep, timeout};

use super::plan::Plan;
use codis_raft::node::{ChangeError, Node, Standing, unix_ms};

/// The limit for one attempt, and the pause before the next.
const ATTEMPT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(200);

/// Makes sure that the group has a product and that it is this member's. Then reports that the
/// member has begun, and watches over its thread. Returns the reason why the process has to end.
pub(super) async fn attend(plan: &Plan, node: &Node) -> String {
    if let Err(reason) = begin(plan, node).await {
        return reason;
    }
    // The thread ends before the process only after a panic.
    let mut standing = node.standing();
    while standing.changed().await.is_ok() {}
    "the member's thread has ended: see the log before this line, and restart the process"
        .to_owned()
}

async fn begin(plan: &Plan, node: &Node) -> Result<(), String> {
    let mut standing = node.standing();
    loop {
        let product = node.read_stale(|state| state.data().product.clone()).await;
        let product = product.map_err(|gone| gone.to_string())?;
        if product == plan.product {
            break;
        }
        if !product.is_empty() {
            return Err(format!(
                "the group holds product {product:?}, but this member is configured for {:?}: \
                 correct product_name, or the member's data_dir",
                plan.product
            ));
        }
        let leads = standing.borrow_and_update().leads;
        // The log of a member that has just started may create the product yet.
        if leads && node.read(|state| state.data().product.is_empty()).await == Ok(true) {
            create_product(plan, node).await?;
        }
        // Check again after any change, or after the pause if there was none.
        let _ = timeout(PAUSE, standing.changed()).await;
    }
    say_started(plan, node).await;
    Ok(())
}

/// Creates the product, with its first settings and the placement rules of well-known programs. The
/// caller checks the state for the result.
async fn create_product(plan: &Plan, node: &Node) -> Result<(), String> {
    let change = Change::ProductCreate(pb::ProductCreate {
        name: plan.product.clone(),
        cluster: fastrand::u64(1..),
        settings: plan.settings.clone(),
        placement: placement::programs()
            .iter()
            .flat_map(|program| &program.rules)
            .cloned()
            .collect(),
    });
    match node.change(None, 0, change, Instant::now() + ATTEMPT).await {
        Ok(_) => tracing::info!("product {:?} was created", plan.product),
        // An earlier leader created the product, possibly under another name. The caller sees that
        // in the state.
        Err(ChangeError::Refused(Refusal { code: Code::ProductMismatch, .. })) => {}
        Err(ChangeError::Refused(refusal)) => return Err(refusal.message),
        Err(error) => tracing::warn!("product {:?} was not created: {error}", plan.product),
    }
    Ok(())
}

/// Records in the group that this member has begun, so that the loss of its log can be detected
/// later.
async fn say_started(plan: &Plan, node: &Node) {
    let change = pb::MemberStarted {
        id: node.id(),
        version: codis_service::release::VERSION.to_owned(),
        start_unix_ms: unix_ms(),
        zone: plan.zone.clone(),
        machine: plan.machine.clone(),
    };
    loop {
        let mut standing = node.standing();
        let led = |standing: &Standing| standing.leader != 0;
        if standing.wait_for(led).await.is_err() {
            return;
        }
        let change = Change::MemberStarted(change.clone());
        match node.change(None, 0, change, Instant::now() + ATTEMPT).await {
            Ok(_) => return,
            Err(ChangeError::Refused(Refusal { code: Code::LimitReached, message })) => {
                return tracing::error!("the group cannot record this member: {message}");
            }
            Err(ChangeError::Gone(_)) => return,
            Err(error) => tracing::debug!("the group has not recorded this member yet: {error}"),
        }
        sleep(PAUSE).await;
    }
}
